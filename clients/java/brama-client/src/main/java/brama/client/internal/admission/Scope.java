package brama.client.internal.admission;

import brama.client.Circuit;
import org.jspecify.annotations.Nullable;

/** The work of a call that shares its permit or its slot with the calls inside it. */
public final class Scope {
  /** The innermost scope around the code of a thread, and of the threads that it starts. */
  private static final ThreadLocal<@Nullable Scope> CURRENT = new InheritableThreadLocal<>();

  private final Ticket ticket;
  private final @Nullable Scope around;
  private final Thread thread = Thread.currentThread();

  /**
   * The detached calls whose end {@link #thread} has not seen: that of the ticket, and then those
   * inside it. No other thread uses this.
   */
  private int detached;

  private Scope(Ticket ticket, @Nullable Scope around) {
    this.ticket = ticket;
    this.around = around;
  }

  static <T extends @Nullable Object, E extends Throwable> T run(
      Ticket ticket, Circuit.Work<T, E> work) throws E {
    Scope before = CURRENT.get();
    Scope around = before;
    while (around != null && !around.isOpen()) {
      around = around.around;
    }
    CURRENT.set(new Scope(ticket, around));
    try {
      return work.call();
    } finally {
      CURRENT.set(before);
    }
  }

  public static boolean isInsideCall(Gate gate) {
    return find(gate) != null;
  }

  /** Returns the innermost call of the gate around the caller. */
  public static @Nullable Ticket outerCall(Gate gate) {
    Scope scope = find(gate);
    return scope == null ? null : scope.ticket;
  }

  static boolean isInsideProbe(Gate gate) {
    Scope scope = find(gate);
    return scope != null
        && (scope.ticket.probe || scope.ticket.overdue)
        && scope.ticket.isRunning();
  }

  /** An operator of Reactor detaches its call, and then subscribes to the work in this scope. */
  static void onDetach(Ticket ticket) {
    Scope scope = find(ticket.gate);
    if (scope != null && scope.isOwn() && (scope.ticket.equals(ticket) || scope.detached > 0)) {
      scope.detached++;
    }
  }

  public static void onPastCall(Gate gate) {
    Scope scope = find(gate);
    if (scope != null && scope.isOwn() && scope.detached > 0) {
      scope.detached--;
    }
  }

  private static @Nullable Scope find(Gate gate) {
    Scope scope = CURRENT.get();
    while (scope != null && !(scope.ticket.gate == gate && scope.isOpen())) {
      scope = scope.around;
    }
    return scope;
  }

  private boolean isOpen() {
    return ticket.isRunning() || (isOwn() && detached > 0);
  }

  private boolean isOwn() {
    return thread.equals(Thread.currentThread());
  }
}

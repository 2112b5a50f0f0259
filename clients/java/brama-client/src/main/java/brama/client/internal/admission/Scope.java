package brama.client.internal.admission;

import brama.client.Circuit;
import org.jspecify.annotations.Nullable;

/**
 * Lets an inner call find its outer call. Each scope points to the one around it, and new threads
 * inherit this chain. A scope is open while its call runs. See "Inner calls" and "Probes" in
 * docs/internals/protocol.md.
 *
 * <p>An asynchronous adapter <i>detaches</i> a call: it gives up the ticket while the work goes on.
 * Later it tells the end and the duration, as a <i>past call</i>. In between, the scope stays open
 * only on the thread that has made it.
 */
public final class Scope {
  /** The innermost scope around the code of a thread, and of the threads that it starts. */
  private static final ThreadLocal<@Nullable Scope> CURRENT = new InheritableThreadLocal<>();

  private final CallState ticket;
  private final @Nullable Scope around;
  private final Thread thread = Thread.currentThread();

  /** How many detached calls keep this scope open. Only {@link #thread} uses this field. */
  private int detached;

  private Scope(CallState ticket, @Nullable Scope around) {
    this.ticket = ticket;
    this.around = around;
  }

  static <T extends @Nullable Object, E extends Throwable> T run(
      CallState ticket, Circuit.Work<T, E> work) throws E {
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

  public static @Nullable CallState outerCall(GateState gate) {
    Scope scope = find(gate);
    return scope == null ? null : scope.ticket;
  }

  /** Returns whether the current code runs inside a probe, or inside an overdue sibling. */
  static boolean isInsideProbe(GateState gate) {
    Scope scope = find(gate);
    return scope != null
        && (scope.ticket.probe || scope.ticket.overdue)
        && scope.ticket.isRunning();
  }

  /**
   * Keeps the scope open. The operator for Reactor detaches its call, and only then subscribes to
   * the work, which begins the inner calls.
   */
  static void onDetach(CallState ticket) {
    Scope scope = find(ticket.gate());
    if (scope != null && scope.isOwn() && (scope.ticket.equals(ticket) || scope.detached > 0)) {
      scope.detached++;
    }
  }

  /** Notes that this thread reports the end of a call, which can be one that it has detached. */
  static void onPastCall(GateState gate) {
    Scope scope = find(gate);
    if (scope != null && scope.isOwn() && scope.detached > 0) {
      scope.detached--;
    }
  }

  @SuppressWarnings("ReferenceEquality")
  private static @Nullable Scope find(GateState gate) {
    Scope scope = CURRENT.get();
    while (scope != null && !(scope.ticket.gate() == gate && scope.isOpen())) {
      scope = scope.around;
    }
    return scope;
  }

  private boolean isOpen() {
    return ticket.isRunning() || (isOwn() && detached > 0);
  }

  /** Returns whether the current thread has made this scope, and has not merely inherited it. */
  private boolean isOwn() {
    return thread.equals(Thread.currentThread());
  }
}

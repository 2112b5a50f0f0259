package brama.client.internal.admission;

import brama.client.Circuit;
import org.jspecify.annotations.Nullable;

/**
 * Tells which guarded calls surround the code that runs on a thread.
 *
 * <p>Guarded calls can be nested, as when a guarded method uses a guarded HTTP client of the same
 * circuit. If the circuit admits only one call at a time, the <i>inner call</i> would be rejected,
 * and the outer call could never succeed. So the inner call shares the outer call's permit or slot.
 * To find the outer call, its work runs in a <i>scope</i>. The scopes of a thread form a chain in a
 * thread-local variable, which new threads inherit.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>gate: all that this process knows about one circuit. It admits or rejects that circuit's
 *       calls.
 *   <li>ticket: an admitted call, with what is needed to count its end.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>slot: one of the running calls that the limit of an adaptive circuit allows.
 *   <li>past call: a call that an adapter, such as that for Resilience4j, reports only after its
 *       end.
 *   <li>detached call: a call whose ticket was given up while its work goes on. It keeps its slot
 *       until its end is reported as a past call.
 * </ul>
 */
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

  /**
   * Keeps the scope open although its ticket is given up. An operator of Reactor detaches its call,
   * and only then subscribes to the work, on the same thread.
   */
  static void onDetach(Ticket ticket) {
    Scope scope = find(ticket.gate);
    if (scope != null && scope.isOwn() && (scope.ticket.equals(ticket) || scope.detached > 0)) {
      scope.detached++;
    }
  }

  /** Notes that this thread reports the end of a call, which can be one that it has detached. */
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

package brama.client.internal.admission;

import brama.client.Circuit;
import org.jspecify.annotations.Nullable;

/**
 * Tells which guarded calls surround the code that runs on a thread.
 *
 * <p>Guarded calls can be nested, as when a guarded method uses a guarded HTTP client of the same
 * circuit. A circuit sometimes admits only one call at a time: while it is half-open, or in an
 * overload. It would then reject the <i>inner call</i>, and the <i>outer call</i> could never
 * succeed. So the inner call passes on the admission of its outer call.
 *
 * <p>For that, the client must find the outer call. So the work of that call runs in a
 * <i>scope</i>, an object of this class in a thread-local variable. Each scope points to the scope
 * around it, and new threads inherit this chain. A scope is <i>open</i> while its call runs.
 *
 * <p>Asynchronous adapters need one more rule. Such an adapter <i>detaches</i> a call: it gives up
 * the ticket while the work goes on. Later it tells the end of that work, as a <i>past call</i>. In
 * between, the scope stays open, but only on the thread that has made it.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>gate: the object that has all that this process knows about one circuit. It admits or
 *       rejects that circuit's calls.
 *   <li>ticket: the object that stands for an admitted call until the call ends.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>overdue sibling: a call that began together with a probe, and has waited too long for that
 *       probe's end. A few such calls are admitted beside the probe.
 * </ul>
 */
public final class Scope {
  /** The innermost scope around the code of a thread, and of the threads that it starts. */
  private static final ThreadLocal<@Nullable Scope> CURRENT = new InheritableThreadLocal<>();

  private final CallState ticket;
  private final @Nullable Scope around;
  private final Thread thread = Thread.currentThread();

  /**
   * How many detached calls keep this scope open. The scope's own call is the first of them, and
   * calls inside it can follow. Each past call on {@link #thread} takes one off. No other thread
   * uses this field.
   */
  private int detached;

  private Scope(CallState ticket, @Nullable Scope around) {
    this.ticket = ticket;
    this.around = around;
  }

  /** Runs {@code work} in a new scope of the ticket's call. */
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

  public static boolean isInsideCall(GateState gate) {
    return find(gate) != null;
  }

  /** Returns the innermost call of the gate's circuit that surrounds the current code, or null. */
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
   * Keeps the scope open although its ticket is given up. The adapter's operator for Reactor needs
   * that: it detaches its call, and only then subscribes to the work, on the same thread. The inner
   * calls begin with that subscription.
   */
  static void onDetach(CallState ticket) {
    Scope scope = find(ticket.gate());
    if (scope != null && scope.isOwn() && (scope.ticket.equals(ticket) || scope.detached > 0)) {
      scope.detached++;
    }
  }

  /** Notes that this thread reports the end of a call, which can be one that it has detached. */
  public static void onPastCall(GateState gate) {
    Scope scope = find(gate);
    if (scope != null && scope.isOwn() && scope.detached > 0) {
      scope.detached--;
    }
  }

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

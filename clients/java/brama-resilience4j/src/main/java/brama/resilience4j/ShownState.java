package brama.resilience4j;

import brama.client.Snapshot;
import brama.client.internal.admission.Readiness.Stage;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;

/**
 * Derives the state that the program sees from the state that decides about calls.
 *
 * <p>A listener of a queue pauses at the transition to OPEN, and resumes at the next one. It loses
 * messages if a breaker rejects all its calls in another state. A shared breaker does that in a
 * stop, beside the probes of other processes, and at its own threshold. So it shows OPEN during
 * these pauses. Admission never reads the shown state.
 */
final class ShownState {
  private ShownState() {}

  /**
   * Returns the state to show.
   *
   * @param shown the state that is shown so far
   * @param meter the meter of {@code deciding}, which knows the holds at the own threshold
   */
  static State of(State deciding, State shown, Stage stage, Meter meter) {
    if (Phase.isMode(deciding)) {
      return deciding;
    } else if (stage == Stage.PAUSED || (deciding == State.CLOSED && meter.holds())) {
      return State.OPEN;
    }
    // Between two pauses of one stop, CLOSED would be a false recovery.
    boolean hasPaused = deciding == State.OPEN || shown == State.OPEN || shown == State.HALF_OPEN;
    return stage == Stage.TRYING && hasPaused ? State.HALF_OPEN : deciding;
  }

  /**
   * Returns whether the cluster has replaced the offline breaker, or the client has missed a state.
   * An opening that ends like this was not ended by a command that this process has seen.
   */
  static boolean leaps(Snapshot before, Snapshot after) {
    long changes = after.generation() - before.generation();
    return before.shared() ? changes > 1 : after.shared() || changes != 0;
  }

  /** The client can skip states, and Resilience4j has no event for some of these leaps. */
  static State stepTowards(State target, State from) {
    if (from == State.METRICS_ONLY && !Phase.isMode(target)) {
      return State.CLOSED;
    }
    return from == State.CLOSED && target == State.HALF_OPEN ? State.OPEN : target;
  }
}

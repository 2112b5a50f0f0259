package brama.resilience4j;

import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import org.jspecify.annotations.Nullable;

/**
 * A consistent snapshot of a breaker: its state, its metrics, and who decides about its calls.
 *
 * @param state the state that decides about calls
 * @param shown the state that the program sees: see {@link ShownState}
 * @param meter counts the calls in {@code state}
 * @param standIn the breaker of Resilience4j that decides in the place of the cluster, if any
 */
record Phase(State state, State shown, Meter meter, @Nullable CircuitBreaker standIn) {
  /** Returns whether only a command ends {@code state}. */
  static boolean isMode(State state) {
    return state == State.DISABLED || state == State.FORCED_OPEN || state == State.METRICS_ONLY;
  }

  /** Returns whether calls have events and count in the metrics. */
  boolean isObserved() {
    return state.allowPublish;
  }
}

package brama.resilience4j;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowType;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Consumer;

/**
 * The calls of this process in one state, so that sums over processes are right. A breaker of
 * Resilience4j in METRICS_ONLY keeps the window.
 */
final class Meter implements CircuitBreaker.Metrics {
  private static final int MOST_REPLAYED = 10_000;

  @SuppressWarnings("StaticAssignmentOfThrowable") // It is never thrown or shown.
  private static final Exception FAILURE = new Exception("a failed call");

  private final CircuitBreaker window;
  private final LongAdder notPermitted = new LongAdder();

  /** {@code exceeded} gets an event when the window first reaches each of the two thresholds. */
  Meter(
      String name,
      CircuitBreakerConfig rules,
      State state,
      Consumer<CircuitBreakerEvent> exceeded) {
    boolean probing = state == State.HALF_OPEN;
    window = CircuitBreaker.of(name, probing ? forProbes(rules) : rules);
    window.transitionToMetricsOnlyState();
    if (!probing) {
      window
          .getEventPublisher()
          .onFailureRateExceeded(exceeded::accept)
          .onSlowCallRateExceeded(exceeded::accept);
    }
  }

  /** Tells a breaker of Resilience4j about a call. */
  static void count(CircuitBreaker breaker, boolean failed, long nanos) {
    if (failed) {
      breaker.onError(nanos, NANOSECONDS, FAILURE);
    } else {
      breaker.onSuccess(nanos, NANOSECONDS);
    }
  }

  void count(boolean failed, long nanos) {
    count(window, failed, nanos);
  }

  void countNotPermitted() {
    notPermitted.increment();
  }

  /** Gives {@code breaker} the calls in the window. The good ones are first, so it opens last. */
  void replayTo(CircuitBreaker breaker) {
    long slow = breaker.getCircuitBreakerConfig().getSlowCallDurationThreshold().toNanos() + 1;
    int slowSuccesses = getNumberOfSlowSuccessfulCalls();
    int slowFailures = getNumberOfSlowFailedCalls();
    int step = 1 + getNumberOfBufferedCalls() / MOST_REPLAYED;
    replay(breaker, (getNumberOfSuccessfulCalls() - slowSuccesses) / step, false, 0);
    replay(breaker, slowSuccesses / step, false, slow);
    replay(breaker, (getNumberOfFailedCalls() - slowFailures) / step, true, 0);
    replay(breaker, slowFailures / step, true, slow);
  }

  @Override
  public float getFailureRate() {
    return window.getMetrics().getFailureRate();
  }

  @Override
  public float getSlowCallRate() {
    return window.getMetrics().getSlowCallRate();
  }

  @Override
  public int getNumberOfSlowCalls() {
    return window.getMetrics().getNumberOfSlowCalls();
  }

  @Override
  public int getNumberOfSlowSuccessfulCalls() {
    return window.getMetrics().getNumberOfSlowSuccessfulCalls();
  }

  @Override
  public int getNumberOfSlowFailedCalls() {
    return window.getMetrics().getNumberOfSlowFailedCalls();
  }

  @Override
  public int getNumberOfBufferedCalls() {
    return window.getMetrics().getNumberOfBufferedCalls();
  }

  @Override
  public int getNumberOfFailedCalls() {
    return window.getMetrics().getNumberOfFailedCalls();
  }

  @Override
  public int getNumberOfSuccessfulCalls() {
    return window.getMetrics().getNumberOfSuccessfulCalls();
  }

  @Override
  public long getNumberOfNotPermittedCalls() {
    return notPermitted.sum();
  }

  private static void replay(CircuitBreaker breaker, int calls, boolean failed, long nanos) {
    for (int call = 0; call < calls; call++) {
      count(breaker, failed, nanos);
    }
  }

  private static CircuitBreakerConfig forProbes(CircuitBreakerConfig rules) {
    return CircuitBreakerConfig.from(rules)
        .slidingWindowType(SlidingWindowType.COUNT_BASED)
        .slidingWindowSize(rules.getPermittedNumberOfCallsInHalfOpenState())
        .build();
  }
}

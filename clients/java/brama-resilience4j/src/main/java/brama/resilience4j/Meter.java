package brama.resilience4j;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowType;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Consumer;

/**
 * The calls of this process in one state, so that sums over processes are right. A breaker of
 * Resilience4j in METRICS_ONLY keeps the window.
 */
final class Meter implements CircuitBreaker.Metrics {
  private static final int MOST_REPLAYED = 10_000;

  /** If the fleet stays closed after these, its other calls or an operator's rules say so. */
  private static final int MOST_HOLDS = 3;

  /** A window of time in the cluster decides nothing for so long. */
  private static final Duration HOLD = Duration.ofSeconds(1);

  @SuppressWarnings("StaticAssignmentOfThrowable") // It is never thrown or shown.
  private static final Exception FAILURE = new Exception("a failed call");

  private final CircuitBreaker window;
  private final LongAdder notPermitted = new LongAdder();
  private final long slow;

  /** Whether the window can have a failed or slow call. */
  private volatile boolean suspect;

  /** The holds since the window was last below the thresholds. */
  private final AtomicInteger holds = new AtomicInteger();

  private volatile long holdUntil;

  /** {@code exceeded} gets an event when the window first reaches each of the two thresholds. */
  Meter(
      String name,
      CircuitBreakerConfig rules,
      State state,
      Consumer<CircuitBreakerEvent> exceeded) {
    boolean probing = state == State.HALF_OPEN;
    window = CircuitBreaker.of(name, probing ? forProbes(rules) : rules);
    window.transitionToMetricsOnlyState();
    slow = Policies.bounded(rules.getSlowCallDurationThreshold()).toNanos();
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

  /** Returns whether a breaker of Resilience4j would open with these calls. */
  boolean reachesThreshold() {
    CircuitBreakerConfig rules = window.getCircuitBreakerConfig();
    return getFailureRate() >= rules.getFailureRateThreshold()
        || getSlowCallRate() >= rules.getSlowCallRateThreshold();
  }

  /**
   * Begins a hold of at most {@code wait} if the call that was just counted leaves the window at a
   * threshold, and returns whether it has.
   */
  boolean holdAfter(boolean failed, long nanos, Duration wait) {
    boolean bad = failed || nanos > slow;
    if (!bad && !suspect) {
      return false;
    }
    suspect = bad || getNumberOfFailedCalls() + getNumberOfSlowCalls() > 0;
    if (!reachesThreshold()) {
      holds.set(0);
      return false;
    } else if (holds() || holds.get() >= (bad ? MOST_HOLDS : 1)) {
      return false;
    }
    holdUntil = System.nanoTime() + Math.min(wait.toNanos(), HOLD.toNanos());
    holds.incrementAndGet();
    return true;
  }

  /** Returns whether calls are rejected, to give the cluster time to open the circuit. */
  boolean holds() {
    return holds.get() > 0 && System.nanoTime() - holdUntil < 0;
  }

  void countNotPermitted() {
    notPermitted.increment();
  }

  /** Gives {@code breaker} the calls in the window. The good ones are first, so it opens last. */
  void replayTo(CircuitBreaker breaker) {
    int slowSuccesses = getNumberOfSlowSuccessfulCalls();
    int slowFailures = getNumberOfSlowFailedCalls();
    int step = 1 + getNumberOfBufferedCalls() / MOST_REPLAYED;
    replay(breaker, (getNumberOfSuccessfulCalls() - slowSuccesses) / step, false, 0);
    replay(breaker, slowSuccesses / step, false, slow + 1);
    replay(breaker, (getNumberOfFailedCalls() - slowFailures) / step, true, 0);
    replay(breaker, slowFailures / step, true, slow + 1);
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

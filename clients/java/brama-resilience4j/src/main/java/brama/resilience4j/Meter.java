package brama.resilience4j;

import static java.util.concurrent.TimeUnit.NANOSECONDS;

import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowType;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnFailureRateExceededEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnSlowCallRateExceededEvent;
import io.github.resilience4j.core.metrics.Metrics;
import io.github.resilience4j.core.metrics.Metrics.Outcome;
import io.github.resilience4j.core.metrics.Snapshot;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.LongAdder;
import java.util.function.Consumer;
import java.util.function.LongSupplier;

/**
 * Implements Resilience4j's metrics for one state of a breaker. It counts only this process's
 * calls, so that a sum over all processes is right. A breaker in METRICS_ONLY could do the same,
 * but would create an event for each call.
 */
final class Meter implements CircuitBreaker.Metrics {
  private static final int MOST_REPLAYED = 10_000;

  /**
   * If the fleet stays closed after so many holds, its other calls or an operator's rules say so.
   */
  private static final int MOST_HOLDS = 3;

  /** A window of time in the cluster decides nothing for so long. */
  private static final Duration HOLD = Duration.ofSeconds(1);

  @SuppressWarnings("StaticAssignmentOfThrowable") // This error is never thrown or shown.
  private static final Exception FAILURE = new Exception("a failed call");

  private final String name;
  private final CircuitBreakerConfig rules;
  private final Metrics window;
  private final int minimum;
  private final Consumer<CircuitBreakerEvent> exceeded;
  private final AtomicBoolean failuresExceeded = new AtomicBoolean();
  private final AtomicBoolean slowCallsExceeded = new AtomicBoolean();
  private final LongAdder notPermitted = new LongAdder();
  private final long slow;
  private final LongSupplier nanoTime;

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
      Consumer<CircuitBreakerEvent> exceeded,
      LongSupplier nanoTime) {
    this.nanoTime = nanoTime;
    boolean probing = state == State.HALF_OPEN;
    int size =
        probing ? rules.getPermittedNumberOfCallsInHalfOpenState() : rules.getSlidingWindowSize();
    boolean ofCalls = probing || rules.getSlidingWindowType() == SlidingWindowType.COUNT_BASED;
    this.name = name;
    this.rules = rules;
    this.exceeded = probing ? event -> {} : exceeded;
    window = Configs.window(rules, ofCalls, size);
    minimum = Math.min(rules.getMinimumNumberOfCalls(), ofCalls ? size : Integer.MAX_VALUE);
    slow = Policies.bounded(rules.getSlowCallDurationThreshold()).toNanos();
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
    Outcome outcome =
        nanos > rules.getSlowCallDurationThreshold().toNanos()
            ? (failed ? Outcome.SLOW_ERROR : Outcome.SLOW_SUCCESS)
            : (failed ? Outcome.ERROR : Outcome.SUCCESS);
    Snapshot calls = window.record(nanos, NANOSECONDS, outcome);
    if (calls.getTotalNumberOfCalls() < minimum) {
      return;
    }
    if (calls.getFailureRate() >= rules.getFailureRateThreshold()
        && !failuresExceeded.getAndSet(true)) {
      exceeded.accept(new CircuitBreakerOnFailureRateExceededEvent(name, calls.getFailureRate()));
    }
    if (calls.getSlowCallRate() >= rules.getSlowCallRateThreshold()
        && !slowCallsExceeded.getAndSet(true)) {
      exceeded.accept(new CircuitBreakerOnSlowCallRateExceededEvent(name, calls.getSlowCallRate()));
    }
  }

  /** Returns whether a breaker of Resilience4j would open with these calls. */
  boolean reachesThreshold() {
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
    holdUntil = nanoTime.getAsLong() + Math.min(wait.toNanos(), HOLD.toNanos());
    holds.incrementAndGet();
    return true;
  }

  /** Returns whether calls are rejected, to give the cluster time to open the circuit. */
  boolean holds() {
    return holds.get() > 0 && nanoTime.getAsLong() - holdUntil < 0;
  }

  /** Returns the nanoseconds until the last hold ends. */
  long restOfHold() {
    return Math.max(holdUntil - nanoTime.getAsLong(), 0);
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
    Snapshot calls = window.getSnapshot();
    return calls.getTotalNumberOfCalls() < minimum ? -1 : calls.getFailureRate();
  }

  @Override
  public float getSlowCallRate() {
    Snapshot calls = window.getSnapshot();
    return calls.getTotalNumberOfCalls() < minimum ? -1 : calls.getSlowCallRate();
  }

  @Override
  public int getNumberOfSlowCalls() {
    return window.getSnapshot().getTotalNumberOfSlowCalls();
  }

  @Override
  public int getNumberOfSlowSuccessfulCalls() {
    return window.getSnapshot().getNumberOfSlowSuccessfulCalls();
  }

  @Override
  public int getNumberOfSlowFailedCalls() {
    return window.getSnapshot().getNumberOfSlowFailedCalls();
  }

  @Override
  public int getNumberOfBufferedCalls() {
    return window.getSnapshot().getTotalNumberOfCalls();
  }

  @Override
  public int getNumberOfFailedCalls() {
    return window.getSnapshot().getNumberOfFailedCalls();
  }

  @Override
  public int getNumberOfSuccessfulCalls() {
    return window.getSnapshot().getNumberOfSuccessfulCalls();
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
}

package brama.resilience4j;

import static io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowSynchronizationStrategy.LOCK_FREE;

import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.core.metrics.FixedSizeSlidingWindowMetrics;
import io.github.resilience4j.core.metrics.LockFreeFixedSizeSlidingWindowMetrics;
import io.github.resilience4j.core.metrics.LockFreeSlidingTimeWindowMetrics;
import io.github.resilience4j.core.metrics.Metrics;
import io.github.resilience4j.core.metrics.SlidingTimeWindowMetrics;
import java.time.Clock;
import java.time.Duration;
import java.util.function.Supplier;

/** Reads and derives configurations, in all versions of Resilience4j from 2.2 on. */
final class Configs {
  static final CircuitBreakerConfig DEFAULTS = CircuitBreakerConfig.ofDefaults();

  private Configs() {}

  /** Returns the rules of {@code config} for a breaker whose outcomes are classified already. */
  static CircuitBreakerConfig rulesOf(CircuitBreakerConfig config) {
    CircuitBreakerConfig.Builder rules =
        CircuitBreakerConfig.from(config)
            .recordExceptions()
            .recordException(error -> true)
            .ignoreExceptions()
            .ignoreException(error -> false)
            .transitionOnResult(DEFAULTS.getTransitionOnResult());
    return (initialState(config) == State.CLOSED ? rules : rules.initialState(State.CLOSED))
        .build();
  }

  /** Returns how long the breaker stays open for the first time. */
  static Duration firstWait(CircuitBreakerConfig config) {
    return Policies.bounded(
        Duration.ofMillis(config.getWaitIntervalFunctionInOpenState().apply(1)));
  }

  /** Returns the window that Resilience4j would make, of {@code size} calls or seconds. */
  static Metrics window(CircuitBreakerConfig config, boolean ofCalls, int size) {
    if (ifKnown(() -> config.getSlidingWindowSynchronizationStrategy() == LOCK_FREE, false)) {
      return ofCalls
          ? new LockFreeFixedSizeSlidingWindowMetrics(size)
          : new LockFreeSlidingTimeWindowMetrics(size);
    }
    return ofCalls
        ? new FixedSizeSlidingWindowMetrics(size)
        : new SlidingTimeWindowMetrics(size, clock(config));
  }

  static Clock clock(CircuitBreakerConfig config) {
    return ifKnown(() -> config.getClock(), Clock.systemUTC());
  }

  static State initialState(CircuitBreakerConfig config) {
    return ifKnown(() -> config.getInitialState(), State.CLOSED);
  }

  static State stateAfterHalfOpen(CircuitBreakerConfig config) {
    return ifKnown(() -> config.getTransitionToStateAfterWaitDuration(), State.OPEN);
  }

  /** The getter must be a lambda: a method reference would be linked outside of the `try`. */
  private static <T> T ifKnown(Supplier<T> getter, T inOlderVersions) {
    try {
      return getter.get();
    } catch (NoSuchMethodError older) {
      return inOlderVersions;
    }
  }
}

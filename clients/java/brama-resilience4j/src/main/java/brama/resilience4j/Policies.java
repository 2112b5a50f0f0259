package brama.resilience4j;

import static brama.resilience4j.Configs.DEFAULTS;

import brama.client.Policy;
import brama.client.State;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowType;
import java.math.BigDecimal;
import java.math.RoundingMode;
import java.time.Clock;
import java.time.Duration;
import java.util.function.Consumer;
import java.util.function.Function;

/** Translates a configuration of Resilience4j into a policy that the cluster accepts. */
final class Policies {
  /** The longest time in a policy. */
  static final Duration LONGEST = Duration.ofDays(30);

  private static final Duration SHORTEST = Duration.ofMillis(1);

  private final CircuitBreakerConfig config;
  private final Consumer<String> warn;

  private Policies(CircuitBreakerConfig config, Consumer<String> warn) {
    this.config = config;
    this.warn = warn;
  }

  /** Returns the nearest policy. {@code warn} gets a sentence for each setting that it misses. */
  static Policy of(CircuitBreakerConfig config, boolean adaptive, Consumer<String> warn) {
    var policies = new Policies(config, warn);
    Clock clock = Configs.clock(config);
    if (!clock.equals(Clock.system(clock.getZone()))) {
      warn.accept("clock moves no shared state: the cluster measures windows and waits itself");
    }
    return policies.whileOpen(
        policies.whileHalfOpen(adaptive ? policies.shedding() : policies.rates()));
  }

  /** Returns {@code time} within the limits of a policy. */
  static Duration bounded(Duration time) {
    return time.compareTo(SHORTEST) < 0 ? SHORTEST : time.compareTo(LONGEST) > 0 ? LONGEST : time;
  }

  private Policy rates() {
    Policy policy =
        Policy.empty()
            .maxAttempts(Policy.OFF)
            .windowPerClient(true)
            .failureRateThreshold(share(config.getFailureRateThreshold()).doubleValue())
            .slowCallDuration(bounded(config.getSlowCallDurationThreshold()))
            .slowCallRateThreshold(share(config.getSlowCallRateThreshold()).doubleValue());
    int size = config.getSlidingWindowSize();
    int minimum = config.getMinimumNumberOfCalls();
    if (config.getSlidingWindowType() == SlidingWindowType.TIME_BASED) {
      int seconds = limit("slidingWindowSize", size, 1, 3600);
      return policy.window(Duration.ofSeconds(seconds)).minimumCalls(minimum);
    }
    int calls = limit("slidingWindowSize", size, 2, 100_000);
    return policy.windowCalls(calls).minimumCalls(Math.min(minimum, Math.min(size, calls)));
  }

  private Policy shedding() {
    ignoredByShedding("failureRateThreshold", CircuitBreakerConfig::getFailureRateThreshold);
    ignoredByShedding("slowCallRateThreshold", CircuitBreakerConfig::getSlowCallRateThreshold);
    ignoredByShedding("slidingWindowSize", CircuitBreakerConfig::getSlidingWindowSize);
    ignoredByShedding("slidingWindowType", CircuitBreakerConfig::getSlidingWindowType);
    ignoredByShedding("minimumNumberOfCalls", CircuitBreakerConfig::getMinimumNumberOfCalls);
    Policy policy = Policy.empty().adaptive(true);
    return limitsSlowCalls()
        ? policy.slowCallDuration(bounded(config.getSlowCallDurationThreshold()))
        : policy;
  }

  private void ignoredByShedding(String setting, Function<CircuitBreakerConfig, Object> getter) {
    if (!getter.apply(config).equals(getter.apply(DEFAULTS))) {
      warn.accept(setting + " applies only to the metrics of an adaptive breaker");
    }
  }

  /**
   * Resilience4j decides about a number of probes by their failure rate. The cluster gives the same
   * verdict as soon as the remaining probes cannot change it.
   */
  private Policy whileHalfOpen(Policy policy) {
    int permitted = config.getPermittedNumberOfCallsInHalfOpenState();
    int probes = limit("permittedNumberOfCallsInHalfOpenState", permitted, 1, 1000);
    int deciding = Math.min(probes, config.getMinimumNumberOfCalls());
    int failures =
        share(config.getFailureRateThreshold())
            .multiply(BigDecimal.valueOf(deciding))
            .setScale(0, RoundingMode.CEILING)
            .intValue();
    if (limitsSlowCalls()
        && deciding > 1
        && config.getSlowCallRateThreshold() != config.getFailureRateThreshold()) {
      warn.accept("slowCallRateThreshold does not apply to probes: a slow probe has failed");
    }
    Policy counted =
        policy
            .halfOpenMaxProbes(probes)
            .halfOpenFailures(failures)
            .halfOpenSuccesses(deciding - failures + 1);
    Duration timeout = config.getMaxWaitDurationInHalfOpenState();
    if (timeout.compareTo(SHORTEST) < 0) {
      return counted;
    }
    if (!config.isAutomaticTransitionFromOpenToHalfOpenEnabled()) {
      warn.accept(
          "maxWaitDurationInHalfOpenState counts from the end of the open state, and not from the"
              + " next call. Make it longer than the pauses between calls");
    }
    boolean closes = Configs.stateAfterHalfOpen(config) == CircuitBreaker.State.CLOSED;
    return counted
        .halfOpenTimeout(bounded(timeout))
        .halfOpenTimeoutTo(closes ? State.CLOSED : State.OPEN);
  }

  private Policy whileOpen(Policy policy) {
    OpenPeriods periods = OpenPeriods.of(config.getWaitIntervalFunctionInOpenState(), warn);
    Policy timed = policy.expiry(periods.first()).progressive(periods.grows());
    if (periods.jitter() > 0) {
      timed = timed.expiryJitter(periods.jitter());
    }
    if (periods.grows()) {
      timed = timed.backoffFactor(periods.factor()).maxExpiry(periods.longest());
    }
    if (config.getTransitionOnResult().equals(DEFAULTS.getTransitionOnResult())) {
      return timed;
    }
    if (!periods.grows()) {
      timed = timed.maxExpiry(LONGEST);
    } else if (!periods.longest().equals(LONGEST)) {
      warn.accept("transitionOnResult opens for at most the longest wait of the backoff");
    }
    return timed.honorRetryAfter(true);
  }

  private boolean limitsSlowCalls() {
    return !config.getSlowCallDurationThreshold().equals(DEFAULTS.getSlowCallDurationThreshold());
  }

  private int limit(String setting, int value, int least, int most) {
    int limited = Math.max(least, Math.min(most, value));
    if (limited != value) {
      warn.accept(setting + " " + value + " is beyond the cluster's limits, so it is " + limited);
    }
    return limited;
  }

  /** Goes through the decimal text, or 33.3f would become 0.33299999. */
  private static BigDecimal share(float percent) {
    return new BigDecimal(Float.toString(percent)).movePointLeft(2);
  }
}

package brama.resilience4j;

import static io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowType.TIME_BASED;
import static io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.custom;
import static java.time.Duration.ofMillis;
import static java.time.Duration.ofSeconds;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.Policy;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.core.IntervalFunction;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;

class PoliciesTest {
  private final List<String> warnings = new ArrayList<>();

  @Test
  void theDefaultsNeedNoWarning() {
    Policy expected =
        Policy.empty()
            .maxAttempts(Policy.OFF)
            .windowPerClient(true)
            .windowCalls(100)
            .minimumCalls(100)
            .failureRateThreshold(0.5)
            .slowCallDuration(ofSeconds(60))
            .slowCallRateThreshold(1)
            .expiry(ofSeconds(60))
            .progressive(false)
            .halfOpenMaxProbes(10)
            .halfOpenFailures(5)
            .halfOpenSuccesses(6);
    assertEquals(expected, Policies.of(custom().build(), false, warnings::add));
    assertEquals(List.of(), warnings);
  }

  @Test
  void probesGetTheVerdictOfResilience4j() {
    for (int probes = 1; probes <= 7; probes++) {
      for (float rate : new float[] {1, 20, 33.3f, 50, 60, 99, 100}) {
        CircuitBreakerConfig config =
            custom()
                .permittedNumberOfCallsInHalfOpenState(probes)
                .minimumNumberOfCalls(5)
                .failureRateThreshold(rate)
                .build();
        String policy = Policies.of(config, false, warnings::add).toString();
        for (int failed = 0; failed < 1 << probes; failed++) {
          assertEquals(verdict(config, failed), verdict(policy, failed), policy + " " + failed);
        }
      }
    }
  }

  @Test
  void theWaitFunctionsOfResilience4jAreRecognized() {
    Duration longest = Policies.LONGEST;
    assertPeriods(IntervalFunction.of(1234), ofMillis(1234), 1, ofMillis(1234), 0);
    assertPeriods(IntervalFunction.ofExponentialBackoff(5000), ofSeconds(5), 1.5, longest, 0);
    assertPeriods(
        IntervalFunction.ofExponentialBackoff(333, 1.1, 60_000),
        ofMillis(333),
        1.1,
        ofSeconds(60),
        0);
    assertPeriods(
        IntervalFunction.ofExponentialBackoff(1000, 10, 4000), ofSeconds(1), 4, ofSeconds(4), 0);
    assertPeriods(IntervalFunction.ofRandomized(10_000, 0.2), ofSeconds(8), 1, ofSeconds(12), 0.5);
    assertPeriods(
        IntervalFunction.ofExponentialRandomBackoff(1000, 2, 0.2, 60_000),
        ofMillis(800),
        2,
        ofSeconds(60),
        0.5);
    assertEquals(List.of(), warnings);
  }

  @Test
  void eachSettingThatIsMissedHasOneWarning() {
    assertWarning("slidingWindowSize 1 ", custom().slidingWindowSize(1));
    assertWarning("is 100000", custom().slidingWindowSize(200_000));
    assertWarning("is 3600", custom().slidingWindowType(TIME_BASED).slidingWindowSize(7200));
    assertWarning("permittedNumber", custom().permittedNumberOfCallsInHalfOpenState(2000));
    assertWarning("at most 30 days", custom().waitDurationInOpenState(Duration.ofDays(365)));
    assertWarning("maxWaitDuration", custom().maxWaitDurationInHalfOpenState(ofSeconds(1)));
    assertWarning("a slow probe", custom().slowCallDurationThreshold(ofSeconds(1)));
    assertWarning("clock", custom().clock(Clock.fixed(Instant.EPOCH, ZoneOffset.UTC)));
    assertWarning("randomizedWaitFactor", waits(IntervalFunction.ofRandomized(3000)));
    assertWarning("neither fixed nor", waits(attempt -> 1000L * attempt));
    assertWarning("neither fixed nor", waits(attempt -> 1000L + attempt % 2 * 8000));
    assertWarning("throws", waits(attempt -> List.of(1000L, 5000L).get(attempt - 1)));
  }

  @Test
  void anAdaptivePolicyHasNoRates() {
    Policy policy = Policies.of(custom().failureRateThreshold(20).build(), true, warnings::add);
    assertTrue(!policy.toString().contains("_threshold"), policy.toString());
    assertEquals(policy.adaptive(true), policy);
    assertEquals(
        List.of("failureRateThreshold applies only to the metrics of an adaptive breaker"),
        warnings);
  }

  private static CircuitBreakerConfig.Builder waits(IntervalFunction function) {
    return custom().waitIntervalFunctionInOpenState(function);
  }

  private void assertPeriods(
      IntervalFunction function, Duration first, double factor, Duration longest, double jitter) {
    assertEquals(
        new OpenPeriods(first, factor, longest, jitter), OpenPeriods.of(function, warnings::add));
  }

  private void assertWarning(String part, CircuitBreakerConfig.Builder config) {
    warnings.clear();
    Policies.of(config.build(), false, warnings::add);
    assertTrue(warnings.size() == 1 && warnings.get(0).contains(part), part + ": " + warnings);
  }

  /** The bits of {@code failed} are the outcomes of the probes. */
  private static CircuitBreaker.State verdict(CircuitBreakerConfig config, int failed) {
    CircuitBreaker breaker = CircuitBreaker.of("model", config);
    breaker.transitionToOpenState();
    breaker.transitionToHalfOpenState();
    for (int probe = 0; breaker.getState() == CircuitBreaker.State.HALF_OPEN; probe++) {
      if ((failed >> probe & 1) == 1) {
        breaker.onError(0, NANOSECONDS, new Exception());
      } else {
        breaker.onSuccess(0, NANOSECONDS);
      }
    }
    return breaker.getState();
  }

  private static CircuitBreaker.State verdict(String policy, int failed) {
    int failures = number(policy, "half_open_failures");
    int successes = number(policy, "half_open_successes");
    for (int probe = 0; failures > 0 && successes > 0; probe++) {
      failures -= failed >> probe & 1;
      successes -= ~failed >> probe & 1;
    }
    return failures == 0 ? CircuitBreaker.State.OPEN : CircuitBreaker.State.CLOSED;
  }

  private static int number(String json, String key) {
    var match = Pattern.compile('"' + key + "\":(\\d+)").matcher(json);
    assertTrue(match.find(), json);
    return Integer.parseInt(match.group(1));
  }
}

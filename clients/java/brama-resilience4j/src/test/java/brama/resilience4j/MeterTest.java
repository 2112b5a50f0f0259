package brama.resilience4j;

import static org.junit.jupiter.api.Assertions.assertEquals;

import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowSynchronizationStrategy;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowType;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

final class MeterTest {
  @Test
  void hasTheMetricsAndEventsOfABreakerInMetricsOnly() {
    var random = new Random(1);
    for (int round = 0; round < 200; round++) {
      var type = SlidingWindowType.values()[round % 2];
      var strategy = SlidingWindowSynchronizationStrategy.values()[round / 2 % 2];
      // No call leaves a window of time during the test.
      int size = type == SlidingWindowType.TIME_BASED ? 600 : 2 + random.nextInt(10);
      var config =
          CircuitBreakerConfig.custom()
              .slidingWindow(size, 1, type, strategy)
              .minimumNumberOfCalls(1 + random.nextInt(15))
              .failureRateThreshold(10 + 10 * random.nextInt(10))
              .slowCallRateThreshold(10 + 10 * random.nextInt(10))
              .slowCallDurationThreshold(Duration.ofNanos(1000))
              .build();
      var expected = new ArrayList<CircuitBreakerEvent>();
      var actual = new ArrayList<CircuitBreakerEvent>();
      var breaker = CircuitBreaker.of("bank", config);
      breaker.transitionToMetricsOnlyState();
      breaker.getEventPublisher().onFailureRateExceeded(expected::add);
      breaker.getEventPublisher().onSlowCallRateExceeded(expected::add);
      var meter =
          new Meter("bank", config, CircuitBreaker.State.CLOSED, actual::add, System::nanoTime);
      for (int call = 0; call < 30; call++) {
        boolean failed = random.nextBoolean();
        long nanos = 1000 + random.nextInt(2);
        Meter.count(breaker, failed, nanos);
        meter.count(failed, nanos);
        assertEquals(show(breaker.getMetrics(), expected), show(meter, actual));
      }
    }
  }

  private static List<?> show(CircuitBreaker.Metrics metrics, List<CircuitBreakerEvent> events) {
    return List.of(
        metrics.getFailureRate(),
        metrics.getSlowCallRate(),
        metrics.getNumberOfBufferedCalls(),
        metrics.getNumberOfSuccessfulCalls(),
        metrics.getNumberOfFailedCalls(),
        metrics.getNumberOfSlowCalls(),
        metrics.getNumberOfSlowSuccessfulCalls(),
        metrics.getNumberOfSlowFailedCalls(),
        // The text of an event begins with its time.
        events.stream().map(event -> event.toString().split(" ", 2)[1]).toList());
  }
}

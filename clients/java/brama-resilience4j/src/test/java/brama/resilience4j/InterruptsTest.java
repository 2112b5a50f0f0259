package brama.resilience4j;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.junit.BramaExtension;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** Interrupted probes of the breaker that stands in for the cluster. It has one place. */
@Timeout(120)
@ExtendWith(BramaExtension.class)
final class InterruptsTest {
  private final AtomicLong now = new AtomicLong();
  private CircuitBreaker breaker;

  @BeforeEach
  void open(BramaClient client) {
    var config = CircuitBreakerConfig.custom().permittedNumberOfCallsInHalfOpenState(1).build();
    breaker =
        BramaCircuitBreakerRegistry.builder(client)
            .shareTransitions(name -> false)
            .nanoTime(now::get)
            .build()
            .circuitBreaker("a", config);
    breaker.transitionToOpenState();
  }

  @Test
  void lateInterruptsFailUntilASiblingMayPass() {
    for (int round = 0; round < 3; round++) {
      assertFalse(beginProbeAndSibling());
      now.addAndGet(MILLISECONDS.toNanos(251));
      breaker.onError(0, NANOSECONDS, new InterruptedException());
      assertEquals(State.OPEN, breaker.getState());
    }
    assertTrue(beginProbeAndSibling());
    breaker.onSuccess(0, NANOSECONDS);
    assertEquals(State.CLOSED, breaker.getState());
  }

  @Test
  void earlyInterruptsOpenItInTheSecondRound() {
    assertFalse(beginProbeAndSibling());
    now.addAndGet(MILLISECONDS.toNanos(250));
    breaker.onError(0, NANOSECONDS, new InterruptedException());
    assertTrue(breaker.tryAcquirePermission());
    var sibling = ((SharedBreaker) breaker).decideAsync();
    for (int further = 0; further < 20; further++) {
      sibling = ((SharedBreaker) breaker).decideAsync();
    }
    breaker.onError(0, NANOSECONDS, new InterruptedException());
    assertEquals(State.OPEN, breaker.getState());
    assertFalse(sibling.join().admitted());
  }

  private boolean beginProbeAndSibling() {
    breaker.transitionToHalfOpenState();
    assertTrue(breaker.tryAcquirePermission());
    return breaker.tryAcquirePermission();
  }
}

package brama.resilience4j;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.junit.BramaExtension;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** Interrupted probes of the breaker that stands in for the cluster. It has one place. */
@Timeout(120)
@ExtendWith(BramaExtension.class)
final class InterruptsTest {
  private CircuitBreaker breaker;

  @BeforeEach
  void open(BramaClient client) {
    var config = CircuitBreakerConfig.custom().permittedNumberOfCallsInHalfOpenState(1).build();
    breaker =
        BramaCircuitBreakerRegistry.builder(client)
            .shareTransitions(name -> false)
            .build()
            .circuitBreaker("a", config);
    breaker.transitionToOpenState();
  }

  @Test
  void lateInterruptsFailUntilASiblingMayPass() throws Exception {
    int rounds = 0;
    // After a stall, the second call is no sibling, so there can be further rounds.
    while (!beginProbeAndSibling()) {
      Thread.sleep(260);
      breaker.onError(0, NANOSECONDS, new InterruptedException());
      assertEquals(State.OPEN, breaker.getState());
      rounds++;
    }
    assertTrue(rounds >= 3, rounds + " rounds");
    breaker.onSuccess(0, NANOSECONDS);
    assertEquals(State.CLOSED, breaker.getState());
  }

  @Test
  void earlyInterruptsOpenItInTheSecondRound() {
    assertFalse(beginProbeAndSibling());
    breaker.onError(0, NANOSECONDS, new InterruptedException());
    if (breaker.tryAcquirePermission()) { // After a stall, it is open already.
      var sibling = ((SharedBreaker) breaker).decideAsync();
      for (int further = 0; further < 20; further++) {
        sibling = ((SharedBreaker) breaker).decideAsync();
      }
      breaker.onError(0, NANOSECONDS, new InterruptedException());
      assertEquals(State.OPEN, breaker.getState());
      assertFalse(sibling.join().admitted());
    }
  }

  private boolean beginProbeAndSibling() {
    breaker.transitionToHalfOpenState();
    assertTrue(breaker.tryAcquirePermission());
    return breaker.tryAcquirePermission();
  }
}

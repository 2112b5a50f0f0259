package brama.integration;

import static brama.integration.Cluster.await;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.CLOSED;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.HALF_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.OPEN;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.integration.Link.Condition;
import brama.resilience4j.AsyncAdmission;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator;
import java.time.Duration;
import java.util.Collections;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/**
 * The probes of the breaker that stands in for the cluster. It begins half-open, with one place.
 */
class OfflineTest {
  private static final String SCOPE = "offline";

  private final BreakerClock clock = new BreakerClock();
  private Link link;
  private BramaClient client;
  private CircuitBreaker breaker;

  @BeforeEach
  void loseTheCluster(TestInfo test) throws Exception {
    String name = test.getTestMethod().orElseThrow().getName();
    link = new Link(Condition.UP);
    client = Cluster.client(link.endpoint()).unreachableAfter(Duration.ofMillis(200)).build();
    var config =
        CircuitBreakerConfig.custom()
            .permittedNumberOfCallsInHalfOpenState(1)
            .waitDurationInOpenState(Duration.ofHours(1))
            .build();
    breaker = clock.registry(client).scope(SCOPE).build().circuitBreaker(name, config);
    var circuit = client.circuitBuilder(name).scope(SCOPE).build();
    circuit.open(null, Duration.ofMillis(1)).get();
    await(HALF_OPEN, breaker::getState);
    link.set(Condition.DOWN);
    await(false, () -> circuit.snapshot().shared());
  }

  @AfterEach
  void close() throws Exception {
    client.close(Duration.ofMillis(1));
    link.close();
  }

  @Test
  void parallelCallsOnAnEventLoopClose() throws Exception {
    repeatUntilClosed(3, call());
  }

  @Test
  void furtherSiblingsWaitForTheProbe() throws Exception {
    repeatUntilClosed(20, AsyncAdmission.of(breaker, call()));
  }

  @Test
  void cancelledSiblingsAddNoPlaces() {
    for (int round = 0; round < 4; round++) {
      var calls = Stream.generate(breaker::tryAcquirePermission).limit(30).filter(yes -> yes);
      long admitted = Mono.fromCallable(calls::count).subscribeOn(Schedulers.single()).block();
      assertTrue(admitted >= 1 && admitted <= (round == 0 ? 1 : 9), "admitted " + admitted);
      for (int call = 0; call < admitted; call++) {
        breaker.releasePermission();
      }
    }
  }

  @Test
  void anInterruptFailsAProbeOnlyWithoutARejectedSibling() {
    clock.stop();
    assertTrue(breaker.tryAcquirePermission());
    assertFalse(breaker.tryAcquirePermission());
    breaker.onError(0, NANOSECONDS, new InterruptedException());
    assertTrue(breaker.tryAcquirePermission());
    breaker.onError(0, NANOSECONDS, new InterruptedException());
    assertEquals(OPEN, breaker.getState());
  }

  @Test
  void aGoodProbeClosesTheCircuitOfTheFleet() throws Exception {
    breaker.executeRunnable(() -> {});
    link.set(Condition.UP);
    await("healthy", () -> Cluster.status(SCOPE, breaker.getName()).replicatedCondition());
  }

  private Mono<Long> call() {
    return Mono.delay(Duration.ofMillis(200)).transformDeferred(CircuitBreakerOperator.of(breaker));
  }

  private void repeatUntilClosed(int count, Mono<Long> call) throws Exception {
    Mono<Integer> request = Mono.zip(Collections.nCopies(count, call), results -> results.length);
    await(
        CLOSED,
        () -> {
          request.subscribeOn(Schedulers.single()).onErrorComplete().block();
          return breaker.getState();
        });
  }
}

package brama.integration;

import static brama.integration.Cluster.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.FanOut;
import brama.client.HttpResponses;
import brama.resilience4j.AsyncAdmission;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import brama.resilience4j.Sharing;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator;
import java.time.Duration;
import java.util.Collections;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.springframework.http.HttpHeaders;
import org.springframework.http.ResponseEntity;
import org.springframework.web.reactive.function.client.WebClientResponseException;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Facts, parallel calls and unfinished work, through the adapter and the starter. */
class SdksTest {
  private final BramaClient client = Cluster.client(Cluster.ENDPOINT).build();
  private final CircuitBreakerConfig.Builder config =
      CircuitBreakerConfig.custom()
          .permittedNumberOfCallsInHalfOpenState(1)
          .waitDurationInOpenState(Duration.ofSeconds(1));

  @AfterEach
  void close() {
    client.close();
  }

  @Test
  void errorsAndRecordedResponsesHaveAMeaning() throws Exception {
    config.recordResult(HttpResponses::isFailure);
    CircuitBreaker breaker = breaker("facts", Sharing.ADAPTIVE);
    var missing = WebClientResponseException.create(404, "", new HttpHeaders(), new byte[0], null);
    assertThrows(missing.getClass(), () -> breaker.executeSupplier(Mono.error(missing)::block));
    awaitMeaning("wrong_request");
    breaker.executeSupplier(() -> ResponseEntity.status(403).header("Retry-After", "1").build());
    awaitMeaning("throttled");
  }

  @Test
  void threadsThatARejectionInterruptsClose() throws Exception {
    Callable<Long> work = Mono.delay(Duration.ofMillis(300))::block;
    CircuitBreaker counting = breaker("threads", Sharing.SHARED);
    closeBy(counting, () -> FanOut.run(30, () -> counting.executeCallable(work)));
    config.ignoreException(error -> true);
    CircuitBreaker ignoring = breaker("ignoring", Sharing.SHARED);
    closeBy(ignoring, () -> FanOut.run(4, () -> ignoring.executeCallable(work)));
  }

  @Test
  void aZipOfMoreCallsThanPlacesCloses() throws Exception {
    CircuitBreaker breaker = breaker("zip", Sharing.SHARED);
    Mono<Long> call =
        Mono.delay(Duration.ofMillis(300)).transformDeferred(CircuitBreakerOperator.of(breaker));
    closeBy(breaker, zip(4, call)::block);
    closeBy(breaker, zip(30, AsyncAdmission.of(breaker, call))::block);
  }

  @Test
  void aPropertyTurnsTheWarningOff() throws Exception {
    try (var logs = new Logs();
        var shop =
            Instance.withoutWeb(
                LifecycleTest.Plain.class,
                "brama.endpoints=" + Cluster.ENDPOINT,
                "brama.scope=sdks",
                "brama.warn-unseen=false",
                "spring.main.lazy-initialization=true")) {
      shop.breaker("quiet").executeSupplier(Mono::never);
      breaker("loud", Sharing.SHARED).executeSupplier(Mono::never);
      assertTrue(shop.client().flush() && client.flush());
      await(1L, () -> logs.count("loud returns"));
      assertEquals(0, logs.count("quiet returns"));
    }
  }

  @Test
  void aReturned503FailsUnlessTheProgramHasARule() throws Exception {
    var busy = ResponseEntity.status(503).build();
    CircuitBreaker unruled = breaker("unruled", Sharing.SHARED);
    config.recordResult(result -> false);
    CircuitBreaker lenient = breaker("lenient", Sharing.SHARED);
    unruled.executeSupplier(ResponseEntity.notFound()::build);
    assertEquals(busy, unruled.executeSupplier(() -> busy));
    lenient.executeSupplier(() -> busy);
    assertTrue(client.flush());
    assertEquals(1, unruled.getMetrics().getNumberOfFailedCalls());
    assertEquals(1, Cluster.status("sdks", "unruled").failures());
    assertEquals(1, Cluster.status("sdks", "unruled").successes());
    assertEquals(0, Cluster.status("sdks", "lenient").failures());
  }

  private CircuitBreaker breaker(String name, Sharing sharing) {
    var registry =
        BramaCircuitBreakerRegistry.builder(client).scope("sdks").sharing(each -> sharing);
    CircuitBreaker breaker = registry.build().circuitBreaker(name, config.build());
    client.circuitBuilder(name).scope("sdks").build().register().join();
    return breaker;
  }

  private void awaitMeaning(String meaning) throws Exception {
    assertTrue(client.flush());
    Cluster.awaitPart(
        '"' + meaning + '"', () -> Http.get(Cluster.PORT, "/v1/circuits/facts?scope=sdks"));
  }

  private static Mono<Boolean> zip(int count, Mono<Long> call) {
    return Mono.zip(Collections.nCopies(count, call), results -> true)
        .subscribeOn(Schedulers.parallel())
        .onErrorReturn(false);
  }

  private static void closeBy(CircuitBreaker breaker, Callable<Boolean> request) throws Exception {
    breaker.transitionToOpenStateFor(Duration.ofMillis(1));
    await(State.HALF_OPEN, breaker::getState);
    await(true, request);
    await(State.CLOSED, breaker::getState);
  }
}

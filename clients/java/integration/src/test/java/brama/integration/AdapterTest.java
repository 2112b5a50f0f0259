package brama.integration;

import static brama.integration.Cluster.await;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.CLOSED;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.DISABLED;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.FORCED_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.HALF_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.METRICS_ONLY;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.OPEN;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.Mode;
import brama.integration.Link.Condition;
import brama.resilience4j.AsyncAdmission;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.TransitionCheckResult;
import io.github.resilience4j.circuitbreaker.IllegalStateTransitionException;
import io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Two processes with brama-resilience4j and without Spring. One is behind a link. */
class AdapterTest {
  private static final String SCOPE = "adapter";
  private static final Exception FAILURE = new IllegalStateException("the dependency is down");

  private Logs logs;
  private String name;
  private Link link;
  private BramaClient client;
  private BramaClient otherClient;
  private CircuitBreaker breaker;
  private CircuitBreaker other;

  @BeforeEach
  void connect(TestInfo test) throws Exception {
    logs = new Logs();
    name = test.getTestMethod().orElseThrow().getName();
    link = new Link(Condition.UP);
    client = Cluster.client(link.endpoint()).build();
    otherClient = Cluster.client(Cluster.ENDPOINT).build();
  }

  @AfterEach
  void close() throws Exception {
    link.set(Condition.UP);
    client.close();
    otherClient.close();
    link.close();
    logs.close();
  }

  @Test
  void theExampleOfTheReadmeRuns() throws Exception {
    var config = CircuitBreakerConfig.custom().slidingWindowSize(10).build();
    var registry = BramaCircuitBreakerRegistry.builder(client).scope("checkout").build();
    var breaker = registry.circuitBreaker("bank", config);
    String receipt = breaker.executeSupplier(() -> charge(30));

    assertEquals("paid 30", receipt);
    assertTrue(client.flush());
    assertEquals(1, Cluster.status("checkout", "bank").successes());
    String source =
        Files.readString(Path.of("../src/test/java/brama/integration/AdapterTest.java"));
    String readme = Files.readString(Path.of("../../brama-resilience4j/README.md"));
    String example = readme.split("```java\n")[1].split("```")[0];
    example.lines().skip(1).forEach(line -> assertTrue(source.contains(line), line));
  }

  @Test
  void aCallFromBeforeTheOpeningIsNoProbe() throws Exception {
    start(config -> config.slowCallDurationThreshold(Duration.ofHours(1)));
    long began = System.nanoTime() - SECONDS.toNanos(30); // A stall must not make it look younger.
    assertTrue(breaker.tryAcquirePermission());
    other.transitionToOpenState();
    other.transitionToHalfOpenState();
    await(HALF_OPEN, breaker::getState);
    assertTrue(breaker.tryAcquirePermission());

    breaker.onSuccess(System.nanoTime() - began, NANOSECONDS);
    assertTrue(client.flush());
    assertEquals(HALF_OPEN, breaker.getState());
    assertFalse(other.tryAcquirePermission());
    breaker.onError(0, NANOSECONDS, FAILURE);
    await(OPEN, other::getState);
  }

  @Test
  void aReleasedPermitGoesToAnotherProcess() throws Exception {
    start(config -> config);
    halfOpen();
    assertTrue(breaker.tryAcquirePermission());
    assertFalse(other.tryAcquirePermission());
    breaker.releasePermission();
    await(true, other::tryAcquirePermission);
  }

  @Test
  void theOperatorClosesACircuitWithRareCalls() throws Exception {
    start(config -> config.permittedNumberOfCallsInHalfOpenState(2));
    halfOpen();
    Mono<String> call = Mono.just("ok").transformDeferred(CircuitBreakerOperator.of(breaker));
    await(
        CLOSED,
        () -> {
          call.subscribeOn(Schedulers.single()).onErrorComplete().block();
          Thread.sleep(1200); // Longer than the client keeps a permit.
          return breaker.getState();
        });
  }

  @Test
  void aCallThatLeavesWhileItWaitsReturnsItsPermit() throws Exception {
    start(config -> config);
    halfOpen();
    Mono<String> call = Mono.just("ok").transformDeferred(CircuitBreakerOperator.of(breaker));
    link.set(Condition.HANGS);
    onEventLoop(() -> AsyncAdmission.of(breaker, call).subscribe()).dispose();
    link.set(Condition.UP);
    await(true, () -> Cluster.status(SCOPE, name).data().toString().contains("ignored=1"));
    await(true, other::tryAcquirePermission);
    assertEquals(0, breaker.getMetrics().getNumberOfBufferedCalls());
  }

  @Test
  void nothingBlocksAnEventLoopWhileTheClusterHangs() throws Exception {
    start(config -> config);
    halfOpen();
    link.set(Condition.HANGS);
    CompletableFuture<String> probe =
        onEventLoop(
            () -> {
              var registry = BramaCircuitBreakerRegistry.builder(client).scope(SCOPE).build();
              assertEquals("ok", registry.circuitBreaker("unknown").executeSupplier(() -> "ok"));
              assertFalse(breaker.tryAcquirePermission());
              var operator = CircuitBreakerOperator.<String>of(breaker);
              Mono<String> call = Mono.just("ok").transformDeferred(operator);
              var waiting = AsyncAdmission.of(breaker, call).toFuture();
              breaker.transitionToForcedOpenState();
              return waiting;
            });
    assertFalse(probe.isDone());
    link.set(Condition.UP);
    await(FORCED_OPEN, other::getState);
  }

  @Test
  void transitionsReachTheFleetWithTheStepsBetween() throws Exception {
    start(config -> config);
    List<String> seen = new CopyOnWriteArrayList<>();
    breaker.getEventPublisher().onStateTransition(e -> seen.add(e.getStateTransition().name()));
    assertThrows(IllegalStateTransitionException.class, breaker::transitionToHalfOpenState);
    breaker.transitionToDisabledState();
    await(DISABLED, other::getState);
    breaker.transitionToMetricsOnlyState();
    await(METRICS_ONLY, other::getState);
    var circuit = Cluster.circuit(SCOPE, name);
    circuit.open(null, Duration.ofMillis(1)).get();
    circuit.setMode(Mode.NORMAL, null, null).get();
    await(
        List.of(
            "CLOSED_TO_DISABLED",
            "DISABLED_TO_METRICS_ONLY",
            "METRICS_ONLY_TO_CLOSED",
            "CLOSED_TO_OPEN",
            "OPEN_TO_HALF_OPEN"),
        () -> seen);
  }

  @Test
  void aResultCanOpenForATimeAndStaysInTheProcess() throws Exception {
    start(
        config ->
            config
                .recordResult("card 4111"::equals)
                .transitionOnResult(
                    end ->
                        end.isLeft() && end.getLeft().equals("later")
                            ? TransitionCheckResult.transitionToOpenAndWaitFor(Duration.ofDays(2))
                            : TransitionCheckResult.noTransition()));
    breaker.executeSupplier(() -> "card 4111");
    assertTrue(client.flush());
    assertEquals(1, Cluster.status(SCOPE, name).failures());
    assertFalse(Cluster.status(SCOPE, name).data().toString().contains("4111"));
    breaker.executeSupplier(() -> "later");
    await(OPEN, other::getState);
    await(47L, () -> retryAfter().toHours());
  }

  @Test
  void aSlowCallCountsBeforeItEnds() throws Exception {
    start(config -> config.slowCallDurationThreshold(Duration.ofMillis(20)));
    for (int call = 0; call < 4; call++) {
      breaker.executeCompletionStage(CompletableFuture::new);
    }
    await(OPEN, other::getState);
  }

  @Test
  void offlineTheRulesOfResilience4jGoOnWithTheWindow() throws Exception {
    client.close();
    client = Cluster.client(link.endpoint()).unreachableAfter(Duration.ofSeconds(1)).build();
    start(config -> config.slowCallDurationThreshold(Duration.ofMinutes(1)));
    breaker.onSuccess(2, MINUTES);
    breaker.onSuccess(2, MINUTES);
    link.set(Condition.DOWN);
    await(false, () -> client.circuitBuilder(name).scope(SCOPE).build().snapshot().shared());
    breaker.onSuccess(2, MINUTES);
    assertTrue(breaker.tryAcquirePermission());
    breaker.onSuccess(2, MINUTES);
    await(OPEN, breaker::getState);
    assertFalse(breaker.tryAcquirePermission());
  }

  @Test
  void aTransitionThatTheClusterMissesHoldsForTheProcess() throws Exception {
    client.close();
    client = Cluster.client(link.endpoint()).timeout(Duration.ofSeconds(2)).build();
    start(config -> config);
    link.set(Condition.DOWN);
    breaker.transitionToForcedOpenState();
    assertFalse(breaker.tryAcquirePermission());
    await(1L, () -> logs.count("is FORCED_OPEN only in this process"));
    link.set(Condition.UP);
    await(true, client::flush);
    assertEquals(List.of(FORCED_OPEN, CLOSED), List.of(breaker.getState(), other.getState()));

    breaker.reset();
    // The reset can pass its short timeout, and close the circuit later.
    await(
        OPEN,
        () -> {
          other.transitionToOpenState();
          return breaker.getState();
        });
  }

  @Test
  void aBreakerThatReplacesASharedOneStaysLocal() {
    var registry = BramaCircuitBreakerRegistry.builder(client).scope(SCOPE).build();
    registry.circuitBreaker(name);
    registry.replace(name, CircuitBreaker.ofDefaults(name));
    assertEquals(1, logs.count("is replaced by one that stays local"));
  }

  @Test
  void aNameThatTheClusterRefusesStaysLocal() {
    var registry = BramaCircuitBreakerRegistry.builder(client).build();
    assertEquals("ok", registry.circuitBreaker("x".repeat(300)).executeSupplier(() -> "ok"));
    assertEquals(1, logs.count("stays local"));
  }

  private void start(UnaryOperator<CircuitBreakerConfig.Builder> options) throws Exception {
    CircuitBreakerConfig config =
        options
            .apply(
                CircuitBreakerConfig.custom()
                    .slidingWindowSize(4)
                    .permittedNumberOfCallsInHalfOpenState(1)
                    .waitDurationInOpenState(Duration.ofHours(1)))
            .build();
    breaker = join(client, config);
    other = join(otherClient, config);
  }

  private CircuitBreaker join(BramaClient process, CircuitBreakerConfig config) throws Exception {
    CircuitBreaker joined =
        BramaCircuitBreakerRegistry.builder(process)
            .scope(SCOPE)
            .build()
            .circuitBreaker(name, config);
    var circuit = process.circuitBuilder(name).scope(SCOPE).build();
    await(true, () -> circuit.snapshot().shared());
    assertEquals(CLOSED, joined.getState());
    return joined;
  }

  private void halfOpen() throws Exception {
    Cluster.circuit(SCOPE, name).open(null, Duration.ofMillis(1)).get();
    await(HALF_OPEN, breaker::getState);
    await(HALF_OPEN, other::getState);
  }

  private Duration retryAfter() {
    Duration left = Cluster.circuit(SCOPE, name).snapshot().retryAfter();
    return left == null ? Duration.ZERO : left;
  }

  private static <T> T onEventLoop(Callable<T> work) {
    return Mono.fromCallable(work).subscribeOn(Schedulers.single()).block(Cluster.PATIENCE);
  }

  private static String charge(int amount) {
    return "paid " + amount;
  }
}

package brama.integration;

import static brama.integration.Cluster.await;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.CLOSED;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.DISABLED;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.FORCED_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.HALF_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.METRICS_ONLY;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.OPEN;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.MINUTES;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.Mode;
import brama.integration.Link.Condition;
import brama.resilience4j.AsyncAdmission;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import brama.resilience4j.Sharing;
import com.sun.net.httpserver.HttpServer;
import feign.Feign;
import feign.RequestLine;
import io.github.resilience4j.bulkhead.Bulkhead;
import io.github.resilience4j.bulkhead.BulkheadConfig;
import io.github.resilience4j.bulkhead.BulkheadFullException;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.SlidingWindowType;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig.TransitionCheckResult;
import io.github.resilience4j.circuitbreaker.IllegalStateTransitionException;
import io.github.resilience4j.core.functions.CheckedSupplier;
import io.github.resilience4j.ratelimiter.RateLimiter;
import io.github.resilience4j.ratelimiter.RequestNotPermitted;
import io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator;
import java.lang.ref.WeakReference;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import org.springframework.http.HttpStatus;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.reactive.function.client.WebClient;
import org.springframework.web.server.ResponseStatusException;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Two processes with brama-resilience4j and without Spring. One is behind a link. */
class AdapterTest {
  private static final String SCOPE = "adapter";
  private static final Exception FAILURE = new IllegalStateException("the dependency is down");

  private final BreakerClock clock = new BreakerClock();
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
  void anEventLoopMakesOnlyThePermittedProbesAndTheyCount() throws Exception {
    start(config -> config.permittedNumberOfCallsInHalfOpenState(3));
    halfOpen();
    var admitted = Stream.generate(breaker::tryAcquirePermission).limit(9).filter(yes -> yes);
    assertEquals(3, onEventLoop(admitted::count));
    breaker.onError(0, NANOSECONDS, FAILURE);
    assertFalse(onEventLoop(breaker::tryAcquirePermission));
    breaker.onError(0, NANOSECONDS, FAILURE);
    await(OPEN, other::getState);
  }

  @Test
  void parallelCallsOnAnEventLoopClose() throws Exception {
    // All five probes must succeed, so the third pair finds only one place.
    start(
        config ->
            config
                .slidingWindowSize(10)
                .failureRateThreshold(10)
                .permittedNumberOfCallsInHalfOpenState(5));
    for (Sharing sharing : List.of(Sharing.SHARED, Sharing.ADAPTIVE, Sharing.NO_POLICY)) {
      var config = breaker.getCircuitBreakerConfig();
      name += sharing;
      breaker = join(client, config, sharing);
      other = join(otherClient, config, sharing);
      halfOpen();
      Mono<Long> call =
          Mono.delay(Duration.ofMillis(20)).transformDeferred(CircuitBreakerOperator.of(breaker));
      repeatUntilClosed(Mono.zip(call, call));
    }
  }

  @Test
  void nestedCallsCloseWithASingleProbe() throws Exception {
    start(config -> config);
    halfOpen();
    assertEquals("ok", checked(() -> checked(() -> "ok")));
    await(CLOSED, breaker::getState);
    await(CLOSED, other::getState);
    halfOpen();
    var operator = CircuitBreakerOperator.<String>of(breaker);
    repeatUntilClosed(Mono.just("ok").transformDeferred(operator).transformDeferred(operator));
    halfOpen();
    repeatUntilClosed(
        Mono.fromSupplier(breaker.decorateSupplier(breaker.decorateSupplier(() -> "ok")))
            .subscribeOn(Schedulers.boundedElastic()));
  }

  @Test
  void theLimitersOfOneProcessDoNotCountForTheFleet() throws Exception {
    start(config -> config);
    var bulkhead = Bulkhead.of("full", BulkheadConfig.custom().maxConcurrentCalls(0).build());
    var limiter = RateLimiter.ofDefaults("empty");
    for (int call = 0; call < 4; call++) {
      assertThrows(
          BulkheadFullException.class,
          () -> breaker.executeRunnable(() -> bulkhead.executeRunnable(() -> {})));
      breaker.onError(0, NANOSECONDS, RequestNotPermitted.createRequestNotPermitted(limiter));
    }
    // A time limit around the breaker shows as an interrupt.
    breaker.onError(0, NANOSECONDS, new InterruptedException());
    assertTrue(client.flush());
    assertEquals(1, Cluster.status(SCOPE, name).failures());
    assertEquals(4, breaker.getMetrics().getNumberOfFailedCalls());
  }

  @Test
  void aProcessStopsAtItsOwnThreshold() throws Exception {
    start(
        config ->
            config
                .slidingWindowType(SlidingWindowType.TIME_BASED)
                .slidingWindowSize(60)
                .minimumNumberOfCalls(5));
    clock.stop();
    for (int call = 0; call < 5; call++) {
      breaker.onError(0, NANOSECONDS, FAILURE);
    }
    assertFalse(breaker.tryAcquirePermission());
    clock.resume();
    await(
        OPEN,
        () -> {
          if (breaker.tryAcquirePermission()) {
            breaker.onError(0, NANOSECONDS, FAILURE);
          }
          return other.getState();
        });
  }

  @Test
  @SuppressWarnings("removal") // Spring Boot 4.2 deprecates RestTemplate, which programs still use.
  void noBodyOfAResponseBecomesAReason() throws Exception {
    start(config -> config.slidingWindowSize(100));
    var server = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
    server.createContext(
        "/",
        exchange -> {
          exchange.getResponseHeaders().add("Content-Type", "application/json");
          exchange.sendResponseHeaders(Integer.parseInt(exchange.getRequestURI().getQuery()), 0);
          exchange.getResponseBody().write("{\"iban\": \"DE89 3704\"}".getBytes(UTF_8));
          exchange.close();
        });
    server.start();
    var circuit = client.circuitBuilder(name).scope(SCOPE).build();
    try {
      for (int status : List.of(404, 503, 599)) {
        String url = "http://127.0.0.1:" + server.getAddress().getPort() + "/?" + status;
        List<Runnable> requests =
            List.of(
                () -> Feign.builder().target(Account.class, url).read(URI.create(url)),
                () -> RestClient.create().get().uri(url).retrieve().body(String.class),
                () -> new RestTemplate().getForObject(url, String.class),
                () -> WebClient.create(url).get().retrieve().bodyToMono(String.class).block());
        for (Runnable request : requests) {
          var error = assertThrows(RuntimeException.class, () -> breaker.executeRunnable(request));
          assertReasonIsStatus(status);
          circuit.acquire().endWith(new IllegalStateException(error));
          assertReasonIsStatus(status);
        }
      }
    } finally {
      server.stop(0);
    }
  }

  @Test
  @SuppressWarnings("removal") // Spring Boot 4.2 deprecates RestTemplate, which programs still use.
  void noTextOfAnErrorLeavesTheProcess() throws Exception {
    start(config -> config.slidingWindowSize(100).recordResult("MARKER"::equals));
    try (var deaf = new Socket()) {
      // The port belongs to this test, and nothing listens on it.
      deaf.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
      String url = "http://127.0.0.1:" + deaf.getLocalPort() + "/botMARKER";
      Mono<String> reactive = WebClient.create(url).get().retrieve().bodyToMono(String.class);
      List<Runnable> requests =
          List.of(
              () -> Feign.builder().target(Account.class, url).read(URI.create(url)),
              () -> RestClient.create().get().uri(url).retrieve().body(String.class),
              () -> new RestTemplate().getForObject(url, String.class),
              reactive::block,
              () -> Mono.whenDelayError(reactive, reactive).block());
      for (Runnable request : requests) {
        assertThrows(RuntimeException.class, () -> breaker.executeRunnable(request));
        assertTrue(client.flush());
        String reason = Cluster.status(SCOPE, name).data().get("last_reason").toString();
        assertTrue(reason.matches("\\S+: (ECONNREFUSED|caused by ConnectException)"), reason);
      }
    }
    breaker.onError(0, NANOSECONDS, new ResponseStatusException(HttpStatus.BAD_GATEWAY, "MARKER"));
    assertReasonIsStatus(502);
    breaker.executeSupplier(() -> "MARKER");
    assertTrue(client.flush());
    assertEquals(7, Cluster.status(SCOPE, name).failures());
    assertFalse(link.traffic().contains("MARKER"));
  }

  interface Account {
    @RequestLine("GET")
    String read(URI uri);
  }

  private void assertReasonIsStatus(int status) throws Exception {
    assertTrue(client.flush());
    String data = Cluster.status(SCOPE, name).data().toString();
    assertTrue(data.contains(": HTTP status " + status) && !data.contains("DE89"), data);
  }

  @Test
  void aRemovedBreakerFreesItsCircuit() throws Exception {
    var registry = BramaCircuitBreakerRegistry.builder(client).scope(SCOPE).build();
    registry.circuitBreaker(name).executeRunnable(() -> {});
    // All handles of a circuit have the name that the client keeps.
    var kept = new WeakReference<>(client.circuitBuilder(name).scope(SCOPE).build().name());
    registry.remove(name);
    await(
        true,
        () -> {
          System.gc();
          Thread.sleep(500);
          return kept.refersTo(null);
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
              assertTrue(breaker.tryAcquirePermission());
              breaker.releasePermission();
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
    assertFalse(Cluster.status(SCOPE, name).data().toString().contains("card 4111"));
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
    breaker = join(client, config, Sharing.SHARED);
    other = join(otherClient, config, Sharing.SHARED);
  }

  private CircuitBreaker join(BramaClient process, CircuitBreakerConfig config, Sharing sharing)
      throws Exception {
    CircuitBreaker joined =
        clock
            .registry(process)
            .scope(SCOPE)
            .sharing(any -> sharing)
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

  private void repeatUntilClosed(Mono<?> request) throws Exception {
    await(
        CLOSED,
        () -> {
          request.subscribeOn(Schedulers.single()).onErrorComplete().block();
          return breaker.getState();
        });
    await(CLOSED, other::getState);
  }

  private String checked(CheckedSupplier<String> work) {
    return assertDoesNotThrow(() -> breaker.executeCheckedSupplier(work));
  }

  private Duration retryAfter() {
    Duration left = Cluster.circuit(SCOPE, name).snapshot().retryAfter();
    return left == null ? Duration.ZERO : left;
  }

  private static <T> T onEventLoop(Callable<T> work) {
    return Mono.fromCallable(work).subscribeOn(Schedulers.single()).block(Cluster.WAIT_TIMEOUT);
  }

  private static String charge(int amount) {
    return "paid " + amount;
  }
}

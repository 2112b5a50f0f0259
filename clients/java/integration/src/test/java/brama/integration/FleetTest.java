package brama.integration;

import static brama.integration.Cluster.await;
import static brama.integration.Cluster.awaitPart;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.CLOSED;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.HALF_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.OPEN;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.integration.Link.Condition;
import com.sun.net.httpserver.HttpServer;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;
import org.springframework.util.ClassUtils;

/** An instance with MVC and one with WebFlux are two replicas of one service. */
class FleetTest {
  private static final String SCOPE = "shop";
  private static final AtomicInteger STOCK_CALLS = new AtomicInteger();

  /** Resilience4j's module for Boot 3, which Spring Cloud brings, shows no health on Boot 4. */
  private static final boolean HAS_HEALTH =
      ClassUtils.isPresent("org.springframework.boot.actuate.health.HealthIndicator", null)
          || ClassUtils.isPresent(
              "io.github.resilience4j.springboot.circuitbreaker.autoconfigure.CircuitBreakerAutoConfiguration",
              null);

  private static Logs logs;
  private static HttpServer stock;
  private static Link link;
  private static Instance mvc;
  private static Instance webFlux;

  @BeforeAll
  static void start() throws Exception {
    logs = new Logs();
    stock = HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0);
    stock.createContext(
        "/",
        exchange -> {
          STOCK_CALLS.incrementAndGet();
          exchange.sendResponseHeaders(500, -1);
          exchange.close();
        });
    stock.start();
    String url = "http://127.0.0.1:" + stock.getAddress().getPort();
    link = new Link(Condition.UP);
    mvc =
        Instance.mvc(Stream.concat(readme(), Stream.of("stock.url=" + url)).toArray(String[]::new));
    String gateway = "spring.cloud.gateway.server.webflux.";
    webFlux =
        Instance.webFlux(
            "spring.application.name=" + SCOPE,
            "brama.endpoints[0]=" + link.endpoint(),
            gateway + "enabled=true",
            gateway + "routes[0].uri=" + url,
            gateway + "routes[0].predicates[0]=Path=/route",
            gateway + "routes[0].filters[0].name=CircuitBreaker",
            gateway + "routes[0].filters[0].args.name=route",
            gateway + "routes[0].filters[0].args.statusCodes=500");
  }

  /** Returns the first example of the starter's README, with the address of this cluster. */
  private static Stream<String> readme() throws Exception {
    // `check released-readme` names the folder of the last release.
    String pages = System.getenv().getOrDefault("README_FOLDER", "../..");
    String text = Files.readString(Path.of(pages, "brama-spring-boot-starter/README.md"));
    return text.split("```properties\n")[1]
        .split("```")[0]
        .lines()
        .map(line -> line.replaceFirst("^(brama.endpoints=).*", "$1" + Cluster.ENDPOINT));
  }

  @AfterAll
  static void stop() throws Exception {
    mvc.close();
    webFlux.close();
    link.close();
    stock.stop(0);
    logs.close();
  }

  @TestFactory
  Stream<DynamicTest> failuresOfBothOpenForBothAndOneProbeCloses() {
    return Stream.of("blocking", "future", "mono", "flux", "cloud", "reactive-cloud")
        .map(style -> DynamicTest.dynamicTest(style, () -> shares(style)));
  }

  private static void shares(String style) throws Exception {
    String path = "/" + style + "/" + style + "/";
    // On an event loop, only a publisher can wait for the first state or for a permit.
    boolean waits = List.of("mono", "flux", "reactive-cloud").contains(style);
    if (!waits) {
      webFlux.breaker(style);
      await(true, () -> webFlux.circuit(SCOPE, style).snapshot().shared());
    }
    for (Instance instance : List.of(mvc, mvc, webFlux, webFlux)) {
      assertEquals("failed", instance.get(path + "mistake"));
      assertEquals("failed", instance.get(path + "fail"));
    }
    for (Instance instance : List.of(mvc, webFlux)) {
      await(OPEN, instance.breaker(style)::getState);
      assertEquals("rejected", instance.get(path + "ok"));
      assertEquals(2, instance.breaker(style).getMetrics().getNumberOfFailedCalls());
    }
    halfOpen(style);
    if (waits) {
      assertEquals("ok", webFlux.get(path + "ok"));
    } else if (style.equals("future")) {
      await("ok", () -> webFlux.get(path + "ok"));
    } else {
      assertEquals("ok", mvc.get(path + "ok"));
    }
    await(CLOSED, mvc.breaker(style)::getState);
    await(CLOSED, webFlux.breaker(style)::getState);
  }

  @Test
  void theActuatorAndPrometheusShowTheStateOfTheFleet() throws Exception {
    for (int call = 0; call < 4; call++) {
      mvc.get("/blocking/bank/fail");
    }
    await("rejected", () -> webFlux.get("/mono/bank/mistake"));
    for (Instance instance : List.of(mvc, webFlux)) {
      if (HAS_HEALTH) {
        awaitPart("CIRCUIT_OPEN", () -> instance.get("/actuator/health"));
      }
      awaitPart("brama_connected 1", () -> instance.get("/actuator/prometheus"));
      awaitPart("\"state\":\"OPEN\"", () -> instance.get("/actuator/circuitbreakers"));
      awaitPart("STATE_TRANSITION", () -> instance.get("/actuator/circuitbreakerevents/bank"));
      awaitPart("name=\"bank\",state=\"open\"} 1", () -> instance.get("/actuator/prometheus"));
    }
    String failed =
        "circuitbreaker_calls_seconds_count{group=\"none\",kind=\"failed\",name=\"bank\"} ";
    awaitPart(failed + 4, () -> mvc.get("/actuator/prometheus"));
    awaitPart(failed + 0, () -> webFlux.get("/actuator/prometheus"));

    String close = "{\"updateState\": \"CLOSE\"}";
    String answer = Http.post(webFlux.port(), "/actuator/circuitbreakers/bank", close);
    assertTrue(answer.contains("\"currentState\":\"CLOSED\""), answer);
    await("ok", () -> mvc.get("/blocking/bank/ok"));
  }

  @Test
  void feignHasASharedBreakerForEachMethod() throws Exception {
    for (int call = 0; call < 4; call++) {
      assertEquals("failed", mvc.get("/feign"));
    }
    await(OPEN, webFlux.breaker("Stockcount")::getState);
    await("rejected", () -> mvc.get("/feign"));
    awaitPart("HTTP status 500", () -> Cluster.status(SCOPE, "Stockcount").data().toString());
  }

  @Test
  void gatewayOpensForTheFleetAndProbesWithItsFirstCall() throws Exception {
    for (int call = 0; call < 4; call++) {
      webFlux.get("/route");
    }
    await(OPEN, mvc.breaker("route")::getState);
    await(OPEN, webFlux.breaker("route")::getState);
    int calls = STOCK_CALLS.get();
    assertTrue(webFlux.get("/route").contains("503"));
    assertEquals(calls, STOCK_CALLS.get());

    halfOpen("route");
    webFlux.get("/route");
    assertEquals(calls + 1, STOCK_CALLS.get());
    await(OPEN, mvc.breaker("route")::getState);
  }

  @Test
  void aProbeThatPassesTheReactiveTimeLimitOpensAgain() throws Exception {
    halfOpen("hanging");
    assertEquals("failed", webFlux.get("/reactive-cloud/hanging/never"));
    // The client ignores a timeout if the permit was slow to come, so it can take further probes.
    await(
        OPEN,
        () -> {
          webFlux.get("/reactive-cloud/hanging/never");
          return mvc.breaker("hanging").getState();
        });
  }

  @Test
  void theOnlyEventLoopServesWhileTheClusterHangs() throws Exception {
    halfOpen("waiting");
    List<CompletableFuture<String>> calls = new ArrayList<>();
    link.set(Condition.HANGS);
    try {
      for (String style : List.of("mono", "flux", "reactive-cloud")) {
        calls.add(Http.getAsync(webFlux.port(), "/" + style + "/waiting/ok"));
        calls.add(Http.getAsync(webFlux.port(), "/" + style + "/new-" + style + "/ok"));
      }
      assertEquals("failed", webFlux.get("/blocking/waiting/mistake"));
      assertEquals("ok", webFlux.get("/blocking/new/ok"));
      assertEquals("ok", webFlux.get("/future/new-future/ok"));
      assertTrue(webFlux.get("/thread").startsWith("reactor-http-"));
      assertFalse(calls.get(0).isDone());
    } finally {
      link.set(Condition.UP);
    }
    for (CompletableFuture<String> call : calls) {
      assertTrue(List.of("ok", "rejected").contains(call.get()));
    }
  }

  @Test
  void aCallThatWaitsForTheFirstStateContinuesOnItsEventLoop() throws Exception {
    for (int breaker = 0; breaker < 10; breaker++) {
      assertEquals("true", webFlux.get("/same-thread/unknown-" + breaker));
    }
  }

  @Test
  void aLocalBreakerOpensAlone() throws Exception {
    for (int call = 0; call < 4; call++) {
      mvc.get("/blocking/alone/fail");
    }
    assertEquals("rejected", mvc.get("/blocking/alone/ok"));
    assertTrue(mvc.client().flush());
    assertEquals("ok", webFlux.get("/mono/alone/ok"));
    assertTrue(Cluster.policy(SCOPE, "alone").contains("NOT_FOUND"));
  }

  /** The pom says why no request to Netty may follow another on one connection. */
  @Test
  void nettyKeepsNoConnection() throws Exception {
    var headers = Http.response(webFlux.port(), "/thread").headers();
    assertEquals(List.of("close"), headers.allValues("Connection"));
  }

  @Test
  void theHandlerOfTheReadmeAnswersARejection() throws Exception {
    String source =
        Files.readString(Path.of("../src/test/java/brama/integration/Unavailable.java"));
    String handler = source.substring(source.indexOf("@RestControllerAdvice"));
    assertTrue(Files.readString(Path.of("../../README.md")).contains(handler));
    Cluster.circuit("", "direct").open(null, Duration.ofHours(1)).get();
    for (Instance instance : List.of(mvc, webFlux)) {
      await(503, () -> Http.response(instance.port(), "/direct").statusCode());
      var headers = Http.response(instance.port(), "/direct").headers();
      long wait = headers.firstValueAsLong("Retry-After").orElseThrow();
      assertTrue(3000 < wait && wait <= 3600, "seconds: " + wait);
    }
  }

  @Test
  void onePropertyChoosesThePolicy() throws Exception {
    for (String name : List.of("search", "managed", "plain")) {
      assertEquals("ok", mvc.get("/blocking/" + name + "/ok"));
    }
    awaitPart("\"adaptive\":true", () -> Cluster.policy(SCOPE, "search"));
    awaitPart("\"max_attempts\":5", () -> Cluster.policy(SCOPE, "managed"));
    awaitPart("\"window\":{\"calls\":4", () -> Cluster.policy(SCOPE, "plain"));
    assertFalse(Cluster.policy(SCOPE, "managed").contains("\"calls\":4"));
  }

  @Test
  void eachInstanceWarnsOnceOfASetting() throws Exception {
    for (int call = 0; call < 3; call++) {
      assertEquals("ok", mvc.get("/blocking/fragile/ok"));
    }
    assertEquals(2, logs.count("allowHealthIndicatorToFail"));
    assertEquals(2, logs.count("slidingWindowSize 1 "));
  }

  private static void halfOpen(String name) throws Exception {
    List<Instance> instances = List.of(mvc, webFlux);
    instances.forEach(instance -> instance.breaker(name));
    assertTrue(mvc.client().flush());
    awaitPart("\"calls\":4", () -> Cluster.policy(SCOPE, name));
    Cluster.circuit(SCOPE, name).open(null, Duration.ofMillis(1)).get();
    for (Instance instance : instances) {
      await(HALF_OPEN, instance.breaker(name)::getState);
    }
  }
}

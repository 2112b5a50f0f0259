package brama.integration;

import static brama.integration.Cluster.await;
import static brama.integration.Cluster.awaitPart;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.Mode;
import brama.client.State;
import brama.client.Status;
import brama.integration.Link.Condition;
import brama.spring.BramaClientCustomizer;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import io.github.resilience4j.circuitbreaker.internal.CircuitBreakerStateMachine;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.context.environment.EnvironmentChangeEvent;
import org.springframework.cloud.context.scope.refresh.RefreshScope;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.env.MapPropertySource;

/** The start and the end of an application. */
class LifecycleTest {
  private static final String ENDPOINTS = "brama.endpoints=" + Cluster.ENDPOINT;
  private static final String LAZY = "spring.main.lazy-initialization=true";
  private static final String WAIT =
      "resilience4j.circuitbreaker.instances.bank.waitDurationInOpenState";

  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class Plain {}

  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class OwnRegistry {
    @Bean
    CircuitBreakerRegistry own() {
      return CircuitBreakerRegistry.ofDefaults();
    }
  }

  /** Its first bean is older than the client, and makes a call while it is destroyed. */
  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class LastWords {
    static final AtomicReference<CircuitBreaker> BREAKER = new AtomicReference<>();

    @Bean
    DisposableBean worker() {
      return () -> BREAKER.get().executeRunnable(() -> {});
    }

    @Bean
    BramaClientCustomizer rareReports() {
      return builder -> builder.reportInterval(Duration.ofMinutes(1));
    }
  }

  @Test
  void onlyAPropertySendsTheTextOfAnError() throws Exception {
    try (var usual = Instance.withoutWeb(Plain.class, ENDPOINTS, "brama.scope=types");
        var texts =
            Instance.withoutWeb(
                Plain.class, ENDPOINTS, "brama.scope=texts", "brama.reasons=text")) {
      for (Instance instance : List.of(usual, texts)) {
        instance.breaker("bank").onError(0, TimeUnit.SECONDS, new IllegalStateException("ann"));
        assertTrue(instance.client().flush());
      }
      assertEquals(
          "IllegalStateException", Cluster.status("types", "bank").data().get("last_reason"));
      assertEquals(
          "IllegalStateException: ann", Cluster.status("texts", "bank").data().get("last_reason"));
    }
  }

  @Test
  void itServesWhileTheClusterIsDownAndLosesNoOutcomeAtItsEnd() throws Exception {
    try (var logs = new Logs();
        var link = new Link(Condition.DOWN);
        var shop =
            Instance.mvc(
                "spring.application.name=early",
                "brama.endpoints=" + link.endpoint(),
                "brama.acquire-timeout=1s")) {
      assertEquals(1, logs.count("in the scope 'early'"));
      for (String result : new String[] {"ok", "ok", "fail", "fail"}) {
        assertEquals(result.equals("ok") ? "ok" : "failed", shop.get("/blocking/early/" + result));
      }
      assertEquals("rejected", shop.get("/blocking/early/ok"));
      assertEquals("ok", shop.get("/blocking/bank/ok"));

      link.set(Condition.UP);
      await(true, () -> shop.client().health().connected());
      Shop.Pages pages = shop.context().getBean(Shop.Pages.class);
      CompletableFuture<String> last = Http.getAsync(shop.port(), "/held");
      pages.held.await();
      shop.context()
          .addApplicationListener(
              event -> {
                if (event instanceof ContextClosedEvent) {
                  pages.released.countDown();
                }
              });
      shop.context().close();
      assertEquals("ok", last.get());
    }
    Status early = Cluster.status("early", "early");
    assertEquals("2 2 1", early.successes() + " " + early.failures() + " " + early.rejected());
    assertEquals(2, Cluster.status("early", "bank").successes());
  }

  @Test
  void aDeploymentReplacesThePolicyAndItsClientClosesLast() throws Exception {
    String yesterday =
        """
        {"client": {"instance": "1", "service": "deployed"},
         "circuits": [{"name": {"scope": "deployed", "identifier": "bank"}, "register":
           {"policy": {"expiry": {"ms": 7000}}, "follow": true, "process_age_ms": 86400000}}]}
        """;
    Http.post(Cluster.PORT, "/v1/client/sync", yesterday);
    awaitPart("\"ms\":7000", () -> Cluster.policy("deployed", "bank"));
    String name = "spring.application.name=deployed";
    try (var logs = new Logs();
        var shop = Instance.withoutWeb(LastWords.class, name, ENDPOINTS, WAIT + "=9s")) {
      awaitPart("\"ms\":9000", () -> Cluster.policy("deployed", "bank"));
      // Only Resilience4j's module for Boot 4 makes its registry again after a refresh.
      if (shop.context().containsBean("scopedTarget.circuitBreakerRegistry")) {
        var changed = new MapPropertySource("changed", Map.of(WAIT, "11s"));
        shop.context().getEnvironment().getPropertySources().addFirst(changed);
        shop.context().publishEvent(new EnvironmentChangeEvent(changed.getSource().keySet()));
        shop.context().getBean(RefreshScope.class).refreshAll();
        var config = shop.breaker("bank").getCircuitBreakerConfig();
        assertEquals(11_000, config.getWaitIntervalFunctionInOpenState().apply(1));
        await(1L, () -> logs.count("keeps the policy that this process declared first"));
      }
      LastWords.BREAKER.set(shop.breaker("bank"));
    }
    assertEquals(1, Cluster.status("deployed", "bank").successes());
  }

  /** Makes transitions while Spring creates its beans. */
  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class Commanding {
    @Bean
    SmartInitializingSingleton first(CircuitBreakerRegistry registry) {
      registry.circuitBreaker("forced").transitionToClosedState();
      registry.circuitBreaker("opened").transitionToOpenState();
      return () -> registry.circuitBreaker("bank").transitionToMetricsOnlyState();
    }

    @Bean
    ApplicationRunner runner(CircuitBreakerRegistry registry) {
      return arguments -> registry.circuitBreaker("run").transitionToDisabledState();
    }

    @Bean
    @Lazy
    String late(CircuitBreakerRegistry registry) {
      registry.circuitBreaker("lazy").transitionToDisabledState();
      return "";
    }
  }

  @Test
  void theStartOfAProcessDoesNotCommandTheFleet() throws Exception {
    // Not through a client, which would log the same warning in this JVM, at a time of its own.
    String circuit = "{\"name\": {\"scope\": \"start\", \"identifier\": \"forced\"}}";
    Http.post(Cluster.PORT, "/v1/circuits", circuit);
    Http.post(Cluster.PORT, "/v1/circuits/forced/mode?scope=start", "{\"mode\": \"forced_open\"}");
    String status = Http.get(Cluster.PORT, "/v1/circuits/forced?scope=start");
    assertTrue(status.contains("forced_open"), status);
    try (var logs = new Logs();
        var shop = Instance.withoutWeb(Commanding.class, ENDPOINTS, "brama.scope=start", LAZY)) {
      shop.context().getBean("late");
      assertEquals(5, logs.count("while Spring creates its beans"));
      await(1L, () -> logs.count("start / forced is in the mode FORCED_OPEN"));
      await(true, () -> shop.circuit("start", "opened").snapshot().shared());
      assertEquals(
          "[FORCED_OPEN, OPEN, METRICS_ONLY, DISABLED]",
          Stream.of("forced", "opened", "bank", "lazy")
              .map(name -> shop.breaker(name).getState())
              .toList()
              .toString());
      assertEquals(State.CLOSED, Cluster.status("start", "opened").state());
      assertEquals(Mode.NORMAL, modeOf("start", "bank"));
      assertEquals(Mode.NORMAL, modeOf("start", "lazy"));
      assertEquals(CircuitBreaker.State.DISABLED, shop.breaker("run").getState());
      assertEquals(Mode.NORMAL, modeOf("start", "run"));
      shop.breaker("bank").transitionToForcedOpenState();
      assertEquals(Mode.FORCED_OPEN, modeOf("start", "bank"));
    }
  }

  @Test
  void onePropertyMakesAllTransitionsLocalOrShared() throws Exception {
    for (String choice : List.of("local", "shared")) {
      String[] properties = {
        ENDPOINTS, "brama.scope=" + choice, "brama.transitions=" + choice, LAZY
      };
      try (var shop = Instance.withoutWeb(Commanding.class, properties)) {
        shop.breaker("later").transitionToMetricsOnlyState();
        for (String name : List.of("bank", "later")) {
          assertEquals(CircuitBreaker.State.METRICS_ONLY, shop.breaker(name).getState());
          assertEquals(
              choice.equals("local") ? Mode.NORMAL : Mode.METRICS_ONLY, modeOf(choice, name));
        }
      }
    }
  }

  private static Mode modeOf(String scope, String name) throws Exception {
    return Cluster.circuit(scope, name).register().get().mode();
  }

  @Test
  void withoutEndpointsAllIsAsWithoutTheStarter() {
    try (var logs = new Logs();
        var shop = Instance.withoutWeb(Plain.class, "brama.endpoints=", LAZY)) {
      assertEquals(CircuitBreakerStateMachine.class, shop.breaker("bank").getClass());
      assertEquals(Map.of(), shop.context().getBeansOfType(BramaClient.class));
      assertEquals(1, logs.count("Brama is off"));
      assertEquals(1, logs.countOfThisThread());
    }
  }

  @Test
  void aRegistryOfTheApplicationStaysLocal() {
    try (var logs = new Logs();
        var shop = Instance.withoutWeb(OwnRegistry.class, ENDPOINTS, LAZY)) {
      assertEquals(CircuitBreakerStateMachine.class, shop.breaker("bank").getClass());
      assertEquals(1, logs.count("of the bean 'own' stay local"));
    }
  }

  @Test
  void aMisspeltPropertyStopsTheStart() {
    Exception error =
        assertThrows(
            Exception.class,
            () -> Instance.withoutWeb(Plain.class, ENDPOINTS, "brama.breaker.bank=local"));
    String message = NestedExceptionUtils.getMostSpecificCause(error).getMessage();
    assertTrue(message.contains("brama.breaker.bank"), message);
  }
}

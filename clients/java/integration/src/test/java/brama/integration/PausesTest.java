package brama.integration;

import static brama.integration.Cluster.await;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.CLOSED;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.FORCED_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.HALF_OPEN;
import static io.github.resilience4j.circuitbreaker.CircuitBreaker.State.OPEN;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Mode;
import brama.integration.Link.Condition;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import brama.resilience4j.Sharing;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Configuration;

/** A breaker shows OPEN while its process should make no call, and says so without a call. */
class PausesTest {
  private static final String SCOPE = "pauses";
  private static final Exception FAILURE = new IllegalStateException("the dependency is down");

  private final List<BramaClient> clients = new ArrayList<>();
  private String name;
  private int permits = 1;

  /** A process, and the states that its listener has seen. Reading those runs no breaker. */
  private record Replica(Circuit circuit, CircuitBreaker breaker, List<State> seen) {
    static Replica of(Circuit circuit, CircuitBreaker breaker) throws Exception {
      List<State> seen = new CopyOnWriteArrayList<>();
      breaker
          .getEventPublisher()
          .onStateTransition(event -> seen.add(event.getStateTransition().getToState()));
      await(true, () -> circuit.snapshot().shared());
      return new Replica(circuit, breaker, seen);
    }

    State last() {
      return seen.isEmpty() ? CLOSED : seen.get(seen.size() - 1);
    }

    boolean call(boolean fails) {
      boolean admitted = breaker.tryAcquirePermission();
      if (admitted && fails) {
        breaker.onError(0, NANOSECONDS, FAILURE);
      } else if (admitted) {
        breaker.onSuccess(0, NANOSECONDS);
      }
      return admitted;
    }

    /** Makes calls whenever the listener has not paused, as a consumer does. */
    void consumeUntil(boolean fails, BooleanSupplier done) throws Exception {
      await(
          true,
          () -> {
            if (last() != OPEN) {
              call(fails);
            }
            return done.getAsBoolean();
          });
    }
  }

  @Configuration(proxyBeanMethods = false)
  @EnableAutoConfiguration
  static class Plain {}

  @BeforeEach
  void name(TestInfo test) {
    name = test.getTestMethod().orElseThrow().getName();
  }

  @AfterEach
  void close() {
    clients.forEach(client -> client.close(Duration.ofSeconds(1)));
  }

  @Test
  void aStopShowsItsPausesAndNoFalseRecovery() throws Exception {
    Replica paused = join(Sharing.ADAPTIVE, Cluster.ENDPOINT);
    Replica busy = join(Sharing.ADAPTIVE, Cluster.ENDPOINT);
    // The stop is no state of the circuit, so only the pauses can show it.
    await(
        true,
        () -> {
          busy.call(true);
          paused.call(true);
          return paused.last() == OPEN
              && paused.circuit.snapshot().state() == brama.client.State.CLOSED;
        });
    int first = paused.seen.size() - 1;
    await(true, () -> paused.seen.size() > first + 1);
    paused.consumeUntil(true, () -> paused.seen.size() > first + 3);
    assertEquals(
        List.of(OPEN, HALF_OPEN, OPEN, HALF_OPEN),
        List.copyOf(paused.seen).subList(first, first + 4));
    assertTrue(paused.breaker.getMetrics().getNumberOfFailedCalls() > 0);

    // The paused replica makes no call, and still learns of the recovery.
    busy.consumeUntil(false, () -> paused.last() == CLOSED);
    assertEquals(HALF_OPEN, paused.seen.get(paused.seen.size() - 2));
    assertEquals(0, paused.breaker.getMetrics().getNumberOfFailedCalls());
  }

  @Test
  void aReplicaWithoutOneOfThePermitsPausesUntilTheVerdict() throws Exception {
    permits = 3;
    Replica owner = join(Sharing.SHARED, Cluster.ENDPOINT);
    Replica other = join(Sharing.SHARED, Cluster.ENDPOINT);
    halfOpen(owner, other);
    assertTrue(owner.breaker.tryAcquirePermission());
    assertTrue(other.breaker.tryAcquirePermission());
    assertTrue(owner.breaker.tryAcquirePermission());
    assertEquals(List.of(OPEN, HALF_OPEN), other.seen);
    assertFalse(other.call(false));
    await(true, () -> other.seen.size() > 2);

    // The probes count, although one of their processes has shown OPEN meanwhile.
    other.breaker.onSuccess(0, NANOSECONDS);
    owner.breaker.onSuccess(0, NANOSECONDS);
    await(List.of(OPEN, HALF_OPEN, OPEN, HALF_OPEN, CLOSED), () -> other.seen);
    await(List.of(OPEN, HALF_OPEN, CLOSED), () -> owner.seen);
  }

  @Test
  void aPausedReplicaProbesAfterTheOwnerOfThePermitHasDied() throws Exception {
    try (var link = new Link(Condition.UP)) {
      Replica owner = join(Sharing.SHARED, link.endpoint());
      Replica other = join(Sharing.SHARED, Cluster.ENDPOINT);
      configure("\"probe_timeout_ms\": 4000");
      halfOpen(owner, other);
      assertTrue(owner.breaker.tryAcquirePermission());
      link.set(Condition.DOWN);
      // On a stalled machine, the permit can expire before the first call.
      boolean paused = !other.call(false);
      other.consumeUntil(false, () -> other.last() == CLOSED);
      assertEquals(paused, other.seen.lastIndexOf(OPEN) > 0, other.seen.toString());
    }
  }

  @Test
  void theOwnThresholdIsAPauseThatKeepsTheWindow() throws Exception {
    Replica replica = join(Sharing.SHARED, Cluster.ENDPOINT);
    configure("\"window\": {\"calls\": 1000}, \"minimum_calls\": 1000");
    for (int call = 0; call < 3; call++) {
      assertTrue(replica.call(true));
    }
    assertEquals(List.of(), replica.seen);
    assertTrue(replica.call(true));
    await(List.of(OPEN, HALF_OPEN, CLOSED), () -> replica.seen);
    assertEquals(4, replica.breaker.getMetrics().getNumberOfFailedCalls());
    assertTrue(replica.call(true));
    await(List.of(OPEN, HALF_OPEN, CLOSED, OPEN, HALF_OPEN, CLOSED), () -> replica.seen);
  }

  @Test
  void theReturnOfTheClusterEndsAPauseThroughHalfOpen() throws Exception {
    try (var link = new Link(Condition.UP)) {
      var client = Cluster.client(link.endpoint()).unreachableAfter(Duration.ofSeconds(1));
      Replica replica = join(Sharing.NO_POLICY, client.build());
      link.set(Condition.DOWN);
      await(false, () -> replica.circuit.snapshot().shared());
      replica.consumeUntil(true, () -> replica.last() == OPEN);
      // A new generation, so that the failures of the replica are old.
      Cluster.circuit(SCOPE, name).open(null, null).get();
      Cluster.circuit(SCOPE, name).close(null).get();
      link.set(Condition.UP);
      await(List.of(OPEN, HALF_OPEN, CLOSED), () -> replica.seen);
    }
  }

  @Test
  void aReplicaThatMissesTheProbesStillPublishesHalfOpen() throws Exception {
    try (var link = new Link(Condition.UP)) {
      Replica away = join(Sharing.SHARED, link.endpoint());
      Replica other = join(Sharing.SHARED, Cluster.ENDPOINT);
      other.breaker.transitionToOpenState();
      await(OPEN, away::last);
      link.set(Condition.DOWN);
      halfOpen(other);
      other.consumeUntil(false, () -> other.last() == CLOSED);
      link.set(Condition.UP);
      await(List.of(OPEN, HALF_OPEN, CLOSED), () -> away.seen);
    }
  }

  @Test
  void aCommandStillClosesInOneStep() throws Exception {
    Replica replica = join(Sharing.SHARED, Cluster.ENDPOINT);
    replica.breaker.transitionToOpenState();
    replica.breaker.transitionToClosedState();
    await(List.of(OPEN, CLOSED), () -> replica.seen);
  }

  @Test
  void aModeKeepsItsStateAndARampIsNoPause() throws Exception {
    Replica replica = join(Sharing.SHARED, Cluster.ENDPOINT);
    Cluster.circuit(SCOPE, name).setMode(Mode.FORCED_OPEN, null, null).get();
    await(false, () -> replica.call(false));
    await(List.of(FORCED_OPEN), () -> replica.seen);
    Cluster.circuit(SCOPE, name).setMode(Mode.NORMAL, null, null).get();
    await(List.of(FORCED_OPEN, CLOSED), () -> replica.seen);

    configure("\"ramp_duration_ms\": 3600000, \"ramp_min\": 0.3");
    halfOpen(replica);
    replica.consumeUntil(false, () -> replica.last() == CLOSED);
    int transitions = replica.seen.size();
    await(false, () -> replica.call(false));
    assertEquals(CLOSED, replica.breaker.getState());
    assertEquals(transitions, replica.seen.size());
  }

  @Test
  void withoutAStreamTheOpenStateEndsByATimer() throws Exception {
    BramaClient client = Cluster.client(Cluster.ENDPOINT).stream(false).build();
    Replica replica = join(Sharing.SHARED, client);
    replica.breaker.transitionToOpenStateFor(Duration.ofSeconds(2));
    await(HALF_OPEN, replica::last);
    replica.consumeUntil(false, () -> replica.last() == CLOSED);
  }

  @Test
  void aBreakerThatFailsTheHealthCheckShowsNoPause() throws Exception {
    String setting = "resilience4j.circuitbreaker.instances.";
    try (var shop =
        Instance.withoutWeb(
            Plain.class,
            "brama.endpoints=" + Cluster.ENDPOINT,
            "brama.scope=" + SCOPE,
            setting + "checked.baseConfig=default",
            setting + "checked.allowHealthIndicatorToFail=true")) {
      for (String breaker : List.of("checked", "unchecked")) {
        name = breaker;
        CircuitBreaker shared = shop.breaker(name);
        Replica replica = Replica.of(shop.circuit(SCOPE, name), shared);
        halfOpen(replica);
        assertTrue(shared.tryAcquirePermission());
        assertFalse(shared.tryAcquirePermission());
        shared.onSuccess(0, NANOSECONDS);
        await(CLOSED, replica::last);
        assertEquals(name.equals("checked") ? 3 : 5, replica.seen.size(), name + replica.seen);
        assertEquals(Set.of(OPEN, HALF_OPEN, CLOSED), Set.copyOf(replica.seen));
      }
    }
  }

  private Replica join(Sharing sharing, String endpoint) throws Exception {
    return join(sharing, Cluster.client(endpoint).build());
  }

  private Replica join(Sharing sharing, BramaClient client) throws Exception {
    clients.add(client);
    var config =
        CircuitBreakerConfig.custom()
            .slidingWindowSize(4)
            .permittedNumberOfCallsInHalfOpenState(permits)
            .waitDurationInOpenState(Duration.ofHours(1))
            .build();
    var registry = BramaCircuitBreakerRegistry.builder(client).scope(SCOPE).sharing(any -> sharing);
    CircuitBreaker breaker = registry.build().circuitBreaker(name, config);
    return Replica.of(client.circuitBuilder(name).scope(SCOPE).build(), breaker);
  }

  private void configure(String options) throws Exception {
    String body =
        """
        {"selector": {"scope": "%s", "identifier": "%s"}, "configure": {"policy": {%s}}}"""
            .formatted(SCOPE, name, options);
    String answer = Http.post(Cluster.PORT, "/v1/bulk", body);
    assertFalse(answer.contains("error"), answer);
  }

  private void halfOpen(Replica... replicas) throws Exception {
    Cluster.circuit(SCOPE, name).open(null, Duration.ofMillis(1)).get();
    for (Replica replica : replicas) {
      await(HALF_OPEN, replica::last);
    }
  }
}

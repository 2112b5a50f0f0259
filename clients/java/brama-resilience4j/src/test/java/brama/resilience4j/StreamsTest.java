package brama.resilience4j;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Failure;
import io.github.resilience4j.circuitbreaker.CallNotPermittedException;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import reactor.core.Disposable;
import reactor.core.publisher.Flux;

/** How the adapter counts the items of a {@code Flux}. */
@Timeout(120)
final class StreamsTest {
  private static final Flux<Integer> ENDLESS = Flux.just(1).concatWith(Flux.never());

  private final BramaClient client =
      BramaClient.builder().variables(Map.of()).standalone(true).build();
  private final Circuit circuit = client.circuit("model");
  private final CircuitBreaker breaker =
      BramaCircuitBreakerRegistry.builder(client)
          .sharing(name -> Sharing.NO_POLICY)
          .build()
          .circuitBreaker("model");

  @AfterEach
  void close() {
    client.close();
  }

  @Test
  void aFirstItemEndsConsecutiveFailuresAndTheStreamCountsOnce() {
    circuit.acquire().fail(Failure.of("down"));
    AsyncAdmission.stream(breaker, Flux.never()).subscribe().dispose();
    assertEquals(1, circuit.snapshot().failureCount());
    Disposable reader = AsyncAdmission.stream(breaker, ENDLESS).subscribe();
    assertEquals(0, circuit.snapshot().failureCount());
    reader.dispose();
    assertEquals(1, circuit.status().join().successes());
    assertEquals(1, breaker.getMetrics().getNumberOfSuccessfulCalls());
  }

  @Test
  void fiveBrokenStreamsOpenTheBreaker() {
    Flux<Integer> broken = Flux.just(1).concatWith(Flux.error(new IllegalStateException()));
    Flux<Integer> guarded = AsyncAdmission.stream(breaker, broken);
    for (int i = 0; i < 5; i++) {
      assertThrows(IllegalStateException.class, guarded::blockLast);
    }
    assertThrows(CallNotPermittedException.class, guarded::blockLast);
  }

  @Test
  void aLocalBreakerCountsTheEnd() {
    CircuitBreaker local = CircuitBreaker.ofDefaults("local");
    assertEquals(2, AsyncAdmission.stream(local, Flux.just(1, 2)).blockLast());
    assertEquals(1, local.getMetrics().getNumberOfSuccessfulCalls());
  }
}

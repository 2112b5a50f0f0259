package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import brama.client.internal.api.Client;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.LongUnaryOperator;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** What cancelled calls cause. Stated durations keep a busy machine out of the results. */
@Timeout(120)
final class AbandonedTest {
  @SuppressWarnings("serial")
  static final class ResponseException extends Exception {
    private final transient CannedResponse response;

    ResponseException(CannedResponse response) {
      this.response = response;
    }

    public CannedResponse getResponse() {
      return response;
    }
  }

  private BramaClient client;
  private int circuits;

  @BeforeEach
  void start() {
    Client unstarted = BramaClient.builder().variables(Map.of()).standalone(true).assemble();
    unstarted.runtime.stalls.enabled = false;
    client = unstarted.start();
  }

  @AfterEach
  void close() {
    client.close();
  }

  private CircuitBuilder builder() {
    return client.circuitBuilder("c" + circuits++).policy(Policy.empty().maxAttempts(1));
  }

  /** Cancels five calls, each after the milliseconds that {@code waits} gives for its number. */
  private static Circuit cancelFive(CircuitBuilder builder, long gap, LongUnaryOperator waits) {
    Circuit circuit = builder.build();
    for (int index = 0; index < 5; index++) {
      Call call = circuit.pastCall(Duration.ofMillis(100_000 - index * gap));
      assertEquals(
          Outcome.IGNORED, call.took(Duration.ofMillis(waits.applyAsLong(index))).cancel());
    }
    return circuit;
  }

  @Test
  void equalWaitsAdmitOneCallAtATimeUntilAnAnswer() {
    Circuit circuit = cancelFive(builder(), 10_000, _ -> 30_000);
    for (int poll = 0; poll < 3; poll++) {
      circuit.acquire().took(Duration.ofSeconds(30)).cancel();
    }
    Call only = circuit.acquire();
    assertEquals(
        "unanswered", assertThrows(RejectedException.class, circuit::acquire).rejectionCause());
    only.succeed();
    circuit.acquire();
    circuit.acquire();
  }

  @Test
  void otherCancellationsRejectNothing() {
    for (Circuit circuit :
        List.of(
            cancelFive(builder(), 10_000, _ -> 200),
            cancelFive(builder(), 10_000, index -> 1000 + 700 * index),
            cancelFive(builder(), 10_000, index -> 100_000 - 10_000 * index),
            cancelFive(builder().dropLimit(Duration.ofHours(1)), 10_000, _ -> 30_000))) {
      circuit.acquire();
      assertEquals(Outcome.SUCCESS, circuit.acquire().succeed());
    }
  }

  @Test
  void aCancellationAfterTheDropLimitIsAFailure() {
    Duration limit = Duration.ofMillis(20);
    assertEquals(
        Outcome.FAILURE, builder().dropLimit(limit).build().acquire().took(limit).cancel());
  }

  @Test
  void aRejectionByTheProxyIsIgnored() {
    var rejected = new CannedResponse(503, Map.of("Brama-Rejected", List.of("open")));
    Circuit circuit = builder().build();
    assertEquals(Outcome.IGNORED, circuit.acquire().endWithResult(rejected));
    assertEquals(
        Outcome.IGNORED, circuit.acquire().endWith(new Exception(new ResponseException(rejected))));
    assertEquals(
        Outcome.FAILURE, circuit.acquire().endWithResult(new CannedResponse(503, Map.of())));
  }
}

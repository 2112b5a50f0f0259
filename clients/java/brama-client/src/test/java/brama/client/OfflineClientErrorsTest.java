package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.FactsTest.CompositeException;
import brama.client.FactsTest.Refusal;
import brama.client.junit.BramaExtension;
import java.io.IOException;
import java.net.ConnectException;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** What the offline breaker counts. */
@Timeout(120)
@ExtendWith(BramaExtension.class)
final class OfflineClientErrorsTest {
  private static final Policy ADAPTIVE = Policy.empty().adaptive(true).expiry(Duration.ofHours(1));
  private static final List<Throwable> WRONG =
      List.of(
          new Refusal(404, ""),
          new Refusal(401, ""),
          new Refusal(402, "card_declined"),
          new Refusal(0, "INVALID_ARGUMENT"),
          new Exception(new SQLException("", "23505")),
          new CompositeException(new Refusal(400, ""), new Refusal(409, "")));

  private int circuits;

  private State stateAfterFive(BramaClient client, Policy policy, Throwable error) {
    Circuit circuit = client.circuitBuilder("c" + circuits++).policy(policy).build();
    for (int call = 0; call < 5; call++) {
      circuit.acquire().endWith(error);
    }
    return circuit.snapshot().state();
  }

  @Test
  void clientErrorsOpenItOnlyAsStatedFailures(BramaClient client) {
    for (Throwable error : WRONG) {
      assertEquals(State.CLOSED, stateAfterFive(client, ADAPTIVE, error));
      assertEquals(State.CLOSED, stateAfterFive(client, Policy.empty(), error));
      Circuit stated =
          client.circuitBuilder("c" + circuits++).policy(Policy.empty().maxAttempts(1)).build();
      stated.acquire().fail(error);
      assertEquals(State.OPEN, stated.snapshot().state());
    }
  }

  @Test
  void otherFailuresAndRulesOpenIt(BramaClient client) {
    List.of(
            new Refusal(503, ""),
            new Refusal(401, "invalid_api_key"),
            new Refusal(429, ""),
            new Refusal(400, "").with("Retry-After", "1"),
            new Refusal(404, new ConnectException()),
            new Refusal(0, "UNAVAILABLE"),
            new SQLException("", "53300"),
            new IOException(),
            new CompositeException(new Refusal(404, ""), new IOException()))
        .forEach(error -> assertEquals(State.OPEN, stateAfterFive(client, ADAPTIVE, error)));
    assertEquals(
        State.OPEN,
        stateAfterFive(client, ADAPTIVE.classAttempts("FactsTest$Refusal", 5), WRONG.get(0)));
  }

  @Test
  void aClientErrorIsASuccessfulProbe(BramaClient client) throws Exception {
    Circuit circuit = client.circuitBuilder("a").policy(ADAPTIVE).build();
    circuit.open(null, Duration.ofMillis(1)).join();
    Waiting.until(() -> circuit.snapshot().state() == State.HALF_OPEN);
    assertEquals(Outcome.FAILURE, circuit.acquire().fail(new Failure("no such row", "404", null)));
    assertEquals(State.CLOSED, circuit.snapshot().state());
  }
}

package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.InputStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.logging.Logger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The warning of work whose end the client cannot see, and what a log may have. */
@Timeout(120)
final class WarningsTest {
  interface StreamResponse {}

  static final class Chunks implements StreamResponse {}

  record DescribeStreamResponse() {}

  private static List<String> warningsWith(Map<String, String> variables) {
    var lines = new CopyOnWriteArrayList<String>();
    var outcomes = new ArrayList<Outcome>();
    Logger logger = Logger.getLogger("brama");
    logger.setFilter(
        line -> !(line.getMessage().contains("of unseen") && lines.add(line.getMessage())));
    ClientBuilder builder =
        BramaClient.builder().variables(variables).standalone(true).timeout(Duration.ofMinutes(1));
    try (BramaClient client =
        builder.onCall((name, outcome, took) -> outcomes.add(outcome)).build()) {
      Circuit circuit = client.circuit("unseen" + (char) 0x202e);
      circuit.callAsync(() -> CompletableFuture.completedFuture(new Chunks())).join();
      client.circuit("unseen too").call(Chunks::new);
      circuit.call(() -> new FutureTask<>(() -> 1));
      assertEquals(List.of(Outcome.SUCCESS, Outcome.SUCCESS, Outcome.IGNORED), outcomes);
      Stream.of(List.of(), Stream.of(), InputStream.nullInputStream(), new DescribeStreamResponse())
          .forEach(finished -> circuit.call(() -> finished));
    } finally {
      logger.setFilter(null);
    }
    return lines.stream().map(line -> line.split(",")[0]).toList();
  }

  @Test
  void eachTypeOfUnfinishedWorkWarnsOnce() {
    String start = "a call of unseen\\u202e returns ";
    assertEquals(
        List.of(start + Chunks.class.getName(), start + FutureTask.class.getName()),
        warningsWith(Map.of()));
    assertEquals(List.of(), warningsWith(Map.of("BRAMA_WARN_UNSEEN", "0")));
  }

  @Test
  void theTextOfARejectionHasNoReasonAndOneLine() {
    assertEquals(
        "Rejection[circuit=a\\u000ab, state=OPEN, retryAfter=null]",
        new Rejection(new CircuitName("", "a\nb"), State.OPEN, "private", null).toString());
  }
}

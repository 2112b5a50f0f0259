package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Ticket;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.api.Client;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/** What a report says about streams. The client is not started, so it sends nothing. */
final class StreamReportsTest {
  private static final Duration MINUTE = Duration.ofMinutes(1);

  private final Client unstarted = BramaClient.builder().endpoints("127.0.0.1:1").assemble();
  private final CircuitBuilder options = new CircuitBuilder("a", builder -> null);
  private final Gate gate = new Gate(unstarted.runtime.gateContext, options.name);
  private final Circuit circuit =
      unstarted.guardOf(gate, new Handle(unstarted.classifier(options.rules()), gate), MINUTE);

  @BeforeEach
  void askForFirstItems() {
    view(true);
  }

  private void view(boolean firstItems) {
    Json view = Json.of("admit", "all", "generation", 1, "offline", Json.of());
    Json report = Json.of("load", true, "first_items", firstItems);
    gate.onView(view.put("report", report), true, Clock.read());
  }

  private List<Json> report() {
    return gate.buffer.take(false, Clock.read()).stream()
        .map(taken -> Json.parse(Json.write(taken.item())))
        .toList();
  }

  private static long count(Json item, String object, String field) {
    return item.object(object).integer(field, 0);
  }

  @Test
  void theFirstItemIsTheAnswerAndTheEndOnlyCompletesIt() {
    Call call = circuit.acquire().took(Duration.ofMillis(7));
    call.item();
    call.item();
    Json first = report().getFirst();
    assertEquals(1, count(first, "summary", "successes"));
    assertEquals(1, count(first, "streams", "first_items"));
    assertEquals(0, count(first, "load", "running"));
    call.took(MINUTE).succeed();
    Json end = report().getFirst();
    assertEquals(0, count(end, "summary", "successes"));
    assertEquals(1, count(end, "streams", "completed"));
    assertEquals(7000, count(end, "load", "success_us"));
  }

  @Test
  void aNodeThatDoesNotAskGetsOnlyTheEnd() {
    view(false);
    Call call = circuit.acquire();
    call.item();
    assertEquals(List.of(), report());
    call.succeed();
    Json end = report().getFirst();
    assertEquals(1, count(end, "summary", "successes"));
    assertFalse(end.has("streams"));
  }

  @Test
  void aBrokenStreamHasNoDuration() {
    Call call = circuit.acquire();
    call.item();
    call.took(MINUTE).endWith(new SocketTimeoutException());
    Json item = report().getFirst();
    assertEquals(1, count(item, "streams", "broken"));
    assertEquals(0, count(item, "load", "timeout_ms"));
    assertFalse(Json.write(item).contains("duration_ms"));
  }

  @Test
  void aReportHasOnlyATimeoutThatApplies() {
    circuit.acquire().item();
    assertEquals(0, count(report().getLast(), "load", "timeout_ms"));
    circuit.withStreamTimeout(Duration.ofSeconds(50)).stream(() -> Stream.of(1)).close();
    assertEquals(50_000, count(report().getLast(), "load", "timeout_ms"));
    circuit.run(() -> {});
    assertEquals(60_000, count(report().getLast(), "load", "timeout_ms"));
  }

  @Test
  void aReaderThatBeginsLateDoesNotAddToTheLatency() throws Exception {
    var ticket = (Ticket) circuit.acquire();
    ticket.stopClock();
    Thread.sleep(200);
    ticket.resumeClock();
    ticket.item();
    long elapsed = (Clock.read() - ticket.began) / 1000;
    assertTrue(count(report().getFirst(), "load", "success_us") <= elapsed - 199_000);
  }
}

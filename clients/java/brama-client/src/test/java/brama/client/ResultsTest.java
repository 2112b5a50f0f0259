package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import jakarta.persistence.Query;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.UnaryOperator;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** How returned responses and queries count. tests/integrations/sdks has real libraries. */
@Timeout(120)
final class ResultsTest {
  record Order(int status) {}

  private final List<Outcome> outcomes = new ArrayList<>();
  private final ClientBuilder builder =
      BramaClient.builder()
          .variables(Map.of())
          .warnUnseen(false)
          .onCall((name, outcome, took) -> outcomes.add(outcome));

  /** Returns the item of a client that is not started, after these responses. */
  private Json itemAfter(Json classes, UnaryOperator<CircuitBuilder> options, int... statuses) {
    var unstarted = builder.endpoints("127.0.0.1:1").assemble();
    CircuitBuilder circuit = options.apply(new CircuitBuilder("a", each -> null));
    var gate = new Gate(unstarted.runtime.gateContext, circuit.name);
    Json view = Json.of("admit", "all", "generation", 1, "offline", Json.of(), "classes", classes);
    gate.onView(view.put("report", Json.of("load", true)), true, Clock.read());
    var guard =
        unstarted.guardOf(gate, new Handle(unstarted.classifier(circuit.rules()), gate), null);
    IntStream.of(statuses)
        .forEach(status -> guard.call(() -> new CannedResponse(status, Map.of())));
    return Json.parse(Json.write(gate.buffer.take(true, Clock.read()).get(0).item()));
  }

  @Test
  void aClientErrorIsASuccessWhoseStatusTheClusterLearns() {
    Json item = itemAfter(Json.of(), each -> each, 401, 404, 401);
    assertEquals(3, item.object("summary").integer("successes", 0));
    assertEquals(Map.of("401", 2L, "404", 1L), item.object("client_errors").map());
    assertEquals(0, item.object("load").integer("success_us", 0));
    int[] many = IntStream.range(400, 420).toArray();
    assertEquals(16, itemAfter(Json.of(), each -> each, many).object("client_errors").map().size());
  }

  @Test
  void onlyARuleWithANumberMakesItAFailure() {
    Json classes =
        Json.of("4xx", Json.of("hold_after", 9), "404", Json.of("ignored", true))
            .put("409", Json.of("implied", true));
    Json item = itemAfter(classes, each -> each, 200, 404, 409, 401);
    assertEquals(Map.of("401", 1L), item.object("classes").map());
    assertEquals("HTTP status 401", item.text("reason"));
    assertEquals(Map.of("404", 1L, "409", 1L), item.object("client_errors").map());
  }

  @Test
  void theRuleOfTheProgramWins() {
    Json classes = Json.of("401", Json.of("hold_after", 9));
    Json item = itemAfter(classes, each -> each.judgeResult(result -> null), 401, 404, 503);
    assertEquals(3, item.object("summary").integer("successes", 0));
    assertEquals(false, item.has("client_errors"));
  }

  @Test
  void aQueryIsIgnoredUntilItIsTheThirdProbe() throws Exception {
    try (BramaClient client = builder.standalone(true).build()) {
      Circuit circuit = client.circuit("a");
      circuit.call(() -> new Order(500));
      assertEquals(Outcome.SUCCESS, outcomes.remove(0));
      IntStream.range(0, 4).forEach(call -> circuit.call(() -> new Query() {}));
      assertEquals(List.of(Outcome.IGNORED), outcomes.stream().distinct().toList());
      circuit.open(null, Duration.ofMillis(1)).join();
      Waiting.until(() -> circuit.snapshot().state() == State.HALF_OPEN);
      for (State state : List.of(State.HALF_OPEN, State.HALF_OPEN, State.CLOSED)) {
        circuit.call(() -> new Query() {});
        assertEquals(state, circuit.snapshot().state());
      }
    }
  }
}

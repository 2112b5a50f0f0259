package brama.client;

import static brama.client.internal.base.Clock.MILLI;
import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Ticket;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.items.Outcomes;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.Chains;
import brama.client.internal.outcome.Reason;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestFactory;

/** The vectors of tests/conformance, which need no cluster. */
final class VectorsTest {
  private static List<Json> read(String file) throws IOException {
    return Json.parse(
            "{\"all\":" + Files.readString(Path.of("../../../tests/conformance", file)) + "}")
        .objects("all");
  }

  @Test
  void eachTextGivesItsReason() throws IOException {
    for (Json vector : read("reasons.json")) {
      assertEquals(vector.text("reason"), Reason.clean(vector.text("text", "")));
    }
  }

  @Test
  void longTextsNeedNoDeepStack() throws Exception {
    var clean =
        new FutureTask<>(
            () ->
                Stream.of("password=\"", "query=[", "http://")
                    .map(start -> Reason.clean(start + "a".repeat(2000)))
                    .toList());
    new Thread(null, clean, "small", 128 << 10).start();
    assertEquals(List.of("password=***", "query=***", "http://" + "a".repeat(1017)), clean.get());
  }

  @TestFactory
  Stream<DynamicTest> callsGiveTheirItems() throws IOException {
    return read("reports.json").stream()
        .map(vector -> DynamicTest.dynamicTest(vector.text("name"), () -> play(vector)));
  }

  @TestFactory
  Stream<DynamicTest> errorsGiveTheirFacts() throws IOException {
    return read("facts.json").stream()
        .map(vector -> DynamicTest.dynamicTest(vector.text("name"), () -> search(vector)));
  }

  private static void search(Json vector) {
    Json facts = Json.parse(Json.write(Chains.inError(errorOf(vector.object("error"))).encode()));
    removeTypes(facts);
    assertEquals(vector.object("facts"), facts);
  }

  private static void removeTypes(Json facts) {
    facts.map().remove("types");
    if (facts.has("codes")
        && facts.list("codes").remove("Refusal")
        && facts.list("codes").isEmpty()) {
      facts.map().remove("codes");
    }
    facts.objects("members").forEach(VectorsTest::removeTypes);
  }

  private static Throwable errorOf(Json tree) {
    Throwable error =
        switch (tree.text("kind")) {
          case "plain" -> new IllegalStateException();
          case "http", "grpc" ->
              new FactsTest.Refusal((int) tree.integer("status", 0), tree.text("code", ""))
                  .with("retry-after-ms", String.valueOf(tree.integer("retry_after_ms", -1)));
          case "sql" ->
              new DatabasesTest.Pgjdbc(
                  tree.text("sqlstate"), Map.of('V', tree.text("severity", "ERROR")));
          case "timeout" -> new SocketTimeoutException();
          case "network" -> new ConnectException();
          case "cancelled" -> new InterruptedException();
          case "rejected" ->
              new RejectedException(
                  new Rejection(new CircuitName("", "a"), State.OPEN, null, null));
          case "group" ->
              new FactsTest.CompositeException(
                  tree.objects("members").stream()
                      .map(VectorsTest::errorOf)
                      .toArray(Throwable[]::new));
          default -> throw new IllegalArgumentException("there is no kind " + tree.text("kind"));
        };
    if (tree.has("handling")) {
      error.addSuppressed(errorOf(tree.object("handling")));
    }
    return tree.has("cause") ? error.initCause(errorOf(tree.object("cause"))) : error;
  }

  private static void play(Json vector) {
    // The client is not started, so nothing connects or reports.
    var unstarted = BramaClient.builder().variables(Map.of()).endpoints("127.0.0.1:1").assemble();
    var options = new CircuitBuilder("a", builder -> null);
    var handle = new Handle(unstarted.classifier(options.rules()), unstarted);
    var gate = new Gate(unstarted.runtime.gateContext, options.name);
    unstarted.runtime.gateContext.clusterId = "c";
    unstarted.runtime.pace.maxShare = vector.number("max_share", 1);
    gate.onView(vector.object("view").put("admit", "all").put("offline", Json.of()), true, 0);
    long now = 0;
    for (Json step : vector.objects("steps")) {
      for (long i = 0; i < step.integer("times", 1); i++) {
        now += MILLI;
        if (step.has("report")) {
          var items =
              gate.buffer.take("regular".equals(step.text("report")), now).stream()
                  .map(Outcomes.Taken::item)
                  .toList();
          assertEquals(
              step.list("items"), Json.parse(Json.write(Json.of("items", items))).list("items"));
          continue;
        }
        var ticket = new Ticket(gate, handle, gate.origin(), now, 0);
        ticket.permit = step.text("permit_id", "");
        if ("slow".equals(step.text("call"))) {
          gate.recorder.onSlow(ticket, now);
        } else {
          Outcome outcome = step.choice("call", Outcome.SUCCESS);
          Duration wait =
              step.has("retry_after_ms")
                  ? Duration.ofMillis(step.integer("retry_after_ms", 0))
                  : null;
          Cause failure =
              outcome == Outcome.FAILURE
                  ? new Cause("", step.text("reason", "boom"), step.text("class", ""), wait)
                  : null;
          gate.recorder.end(
              ticket, step.is("was_slow"), outcome, failure, step.number("draw", 0), now);
        }
      }
    }
  }
}

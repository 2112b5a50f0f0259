package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.items.FactCounts;
import brama.client.internal.admission.items.Outcomes;
import brama.client.internal.admission.items.Tally;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Throwables;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.Chains;
import brama.client.internal.outcome.ReasonRedactor;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The facts of errors in a report. tests/integrations/sdks has the errors of real libraries. */
@SuppressWarnings("serial")
final class FactsTest {
  static class Refusal extends RuntimeException {
    public final int status;
    public Map<String, ?> body = Map.of();
    public Map<String, List<String>> headers = Map.of();

    Refusal(int status, Throwable cause) {
      super(cause);
      this.status = status;
    }

    Refusal(int status, String code) {
      this.status = status;
      body = Map.of("type", "error", "error", Map.of("code", Optional.of(code)));
    }

    Refusal with(String header, String value) {
      headers = Map.of(header, List.of(value));
      return this;
    }
  }

  static final class Hostile extends Refusal {
    boolean wasRead;

    Hostile() {
      super(404, "no such account");
    }

    public String getCode() {
      throw new StackOverflowError();
    }

    public Object getError() {
      return this;
    }

    public InputStream getValue() {
      wasRead = true;
      return InputStream.nullInputStream();
    }
  }

  enum Code {
    NOT_FOUND;

    public final int httpStatusCode = 404;
  }

  static final class NoSuchPage extends FileNotFoundException {
    public final Map<String, String> responseHeaders = Map.of();
    public final Code code = Code.NOT_FOUND;
  }

  static final class DatabaseError extends RuntimeException {
    public final int code = 404;
  }

  static final class CompositeException extends RuntimeException {
    CompositeException(Throwable... members) {
      Stream.of(members).forEach(this::addSuppressed);
    }
  }

  static final class Lazy extends RuntimeException {
    private final int status = 400;
    private final Map<String, String> error = Map.of("reason", "stored");
    final List<String> calls = new ArrayList<>();

    public int getStatus() {
      calls.add("status");
      return status;
    }

    public Object getError() {
      calls.add("error");
      return error;
    }

    public Object getDetails() {
      calls.add("details");
      return Map.of("code", "consumed");
    }

    public String getCode() {
      calls.add("code");
      return "computed";
    }
  }

  record Entry(Object code) {}

  static final class BulkWrite extends RuntimeException {
    public final int code = -3;
    public final List<Entry> writeErrors = List.of(new Entry(11000), new Entry(11000));
    public Entry writeConcernError;
  }

  static final class Transaction extends Refusal {
    public final List<Entry> cancellationReasons =
        List.of(new Entry("None"), new Entry("ThrottlingError"));

    Transaction() {
      super(400, "Canceled");
    }
  }

  static final class OnAssemblyException extends RuntimeException {}

  // The client is not started, so nothing connects or reports.
  private final ClientBuilder client =
      BramaClient.builder().variables(Map.of()).endpoints("127.0.0.1:1");

  private final Json view = Json.of("admit", "all", "generation", 1);

  private List<Json> itemsOf(Throwable... errors) {
    return gateAfter(errors).buffer.take(true, 0).stream().map(Outcomes.Taken::item).toList();
  }

  private Gate gateAfter(Throwable... errors) {
    var unstarted = client.assemble();
    var options = new CircuitBuilder("a", builder -> null);
    var gate = new Gate(unstarted.runtime.gateContext, options.name);
    var circuit =
        unstarted.guardOf(gate, new Handle(unstarted.classifier(options.rules()), unstarted), null);
    gate.onView(view, true, -Clock.SECOND);
    Stream.of(errors).forEach(error -> circuit.pastCall(Duration.ofMillis(7)).endWith(error));
    return gate;
  }

  private String factsOf(Throwable... errors) {
    return Json.write(itemsOf(errors).get(0).list("facts"))
        .replaceAll("\"|,\"class\":\"[^\"]*\"|,\"failures\":1", "")
        .replace(FactsTest.class.getName() + "$", "");
  }

  @Test
  void theInnermostStatusCounts() {
    assertEquals(
        "[{status:503,codes:[busy,Refusal]}]",
        factsOf(new Refusal(404, new IOException(new Refusal(503, "busy")))));
    assertEquals(
        "[{codes:[UNAVAILABLE]}]", factsOf(new Refusal(404, new Refusal(0, "UNAVAILABLE"))));
  }

  @Test
  void aCauseInTheNetworkContradictsAStatus() {
    assertEquals(
        "[{status:404,codes:[Refusal],network:true}]",
        factsOf(new Refusal(404, new ConnectException())));
    assertEquals(
        "[{status:404,codes:[Refusal],timeout:true}]",
        factsOf(new Refusal(404, new SocketTimeoutException())));
    assertEquals("[]", factsOf(new ConnectException(), new SocketTimeoutException()));
  }

  @Test
  void otherNumbersAreNoStatus() {
    assertEquals(
        "[{types:[DatabaseError],number:404},{types:[Refusal],failures:2}]",
        factsOf(new DatabaseError(), new Refusal(137, ""), new Refusal(600, "")));
  }

  @Test
  void aMissingFileIsA404OnlyWithHeaders() {
    assertEquals(
        "[{status:404,codes:[NOT_FOUND,NoSuchPage]}]",
        factsOf(new NoSuchPage(), new FileNotFoundException()));
  }

  @Test
  void hostileGettersHideOnlyThemselves() {
    var error = new Hostile();
    assertEquals("[{status:404,codes:[Hostile]}]", factsOf(error));
    assertFalse(error.wasRead);
  }

  @Test
  void onlyACommonGetterWithoutAStoredValueRuns() {
    var error = new Lazy();
    assertEquals(
        List.of("computed", "stored", "Lazy"), Chains.inError(error).encode().list("codes"));
    assertEquals(List.of("code"), error.calls);
  }

  @Test
  void diagnosticsAndCleanUpAreNoMembers() {
    var missing = new Refusal(404, "");
    String alone = factsOf(missing);
    missing.addSuppressed(new IOException("cannot close"));
    var block = new Exception("#block terminated with an error");
    assertEquals(alone, factsOf(new CompositeException(missing, block, new OnAssemblyException())));
    assertEquals(
        "[{members:[{status:404,codes:[Refusal]},{}]}]",
        factsOf(new CompositeException(missing, new Exception("down"))));
  }

  @Test
  void aChainBeyondTheLimitDoesNotCountAsAClientError() {
    Throwable error = new ConnectException();
    for (int i = 0; i < Throwables.MAX_CAUSES; i++) {
      error = new Refusal(404, error);
    }
    assertEquals("[]", factsOf(error));
  }

  @Test
  void databasesHaveAStateTypesAndANumber() {
    assertEquals(
        "[{sqlstate:HY000,types:[java.sql.SQLException,Refusal],number:1366}]",
        factsOf(new Refusal(400, new SQLException("", "HY000", 1366))));
    assertEquals(
        "[{status:400,codes:[ThrottlingError,Canceled,Transaction]}]", factsOf(new Transaction()));
  }

  @Test
  void aBulkWriteIsAGroupOfItsNumbers() {
    var error = new BulkWrite();
    assertEquals("[{types:[BulkWrite],number:11000}]", factsOf(error));
    error.writeConcernError = new Entry(64);
    assertEquals(
        "[{members:[{types:[BulkWrite],number:11000},{types:[BulkWrite],number:64}]}]",
        factsOf(error));
  }

  @Test
  void theArgumentsOfRedisAreNoReason() {
    Map.of(
            "ERR unknown command 'X', with args beginning with: 'key'", "ERR unknown command 'X'",
            "OOM. channel: [id: 1] command: (SET), params: [key]", "OOM. channel: [id: 1]",
            "no such command: pay", "no such command: pay")
        .forEach(
            (text, reason) ->
                assertEquals(
                    "IOException: " + reason,
                    new ReasonRedactor().describe(new IOException(text))));
  }

  @Test
  void anAdaptiveCircuitGetsDurations() {
    view.put("report", Json.of("load", true));
    assertEquals(
        "[{timeout:true,duration_ms:7}]",
        factsOf(new SocketTimeoutException(), new ConnectException()));
    client.classify(error -> Failure.TIMEOUT);
    assertEquals("[{timeout:true,duration_ms:7}]", factsOf(new Refusal(404, "")));
  }

  @Test
  void anImpliedRuleSparesTheOfflineBreakerAndChangesNoClass() {
    view.put("offline", Json.of("failures", 1));
    view.put("classes", Json.of("404", Json.of("hold_after", 0, "implied", true)));
    var missing = new Refusal(404, "");
    assertEquals(
        "FactsTest$Refusal", itemsOf(missing).get(0).objects("facts").get(0).text("class"));
    assertEquals(State.CLOSED, gateAfter(missing, missing).breaker.state);
    assertEquals(State.OPEN, gateAfter(new Refusal(404, new ConnectException())).breaker.state);
  }

  @Test
  void theNewestFactsFitIntoARequest() {
    Throwable[] groups = new Throwable[1000];
    Arrays.setAll(
        groups,
        i ->
            new CompositeException(
                new Refusal(400, "c" + i), new BulkWrite(), new DatabaseError()));
    var items = gateAfter(groups).buffer.take(true, 0);
    FactCounts.trim(items);
    assertFalse(items.get(0).item().has("facts"));
    assertEquals(1000 % 16, items.get(items.size() - 1).item().list("facts").size());
  }

  @Test
  void onlyAChosenClassKeepsFactsOut() {
    for (boolean typeOnly : List.of(false, true)) {
      client.typeOnlyReasons(typeOnly);
      assertEquals(
          "[{status:402,codes:[card_declined,Refusal]}]",
          factsOf(new Refusal(402, "card_declined")));
    }
    client.classify(error -> "mine");
    assertEquals("[]", factsOf(new Refusal(402, "card_declined")));
  }

  @Test
  void timesShareAnEntryAndPauseNothing() {
    Throwable[] errors = {
      new Refusal(403, "").with("RETRY-AFTER", "7"),
      new Refusal(403, "").with("Retry-After", "soon"),
      new Refusal(403, "").with("Retry-After-Ms", "250.2")
    };
    assertEquals(
        "[{status:403,codes:[Refusal]},{status:403,codes:[Refusal],retry_after_ms:250,failures:2}]",
        factsOf(errors));
    assertFalse(itemsOf(errors).get(0).has("retry_after_ms"));
  }

  @Test
  void oldOutcomesKeepTheClassesAndFactsThatFitIntoAnItem() {
    Gate gate =
        gateAfter(
            Stream.iterate(0, i -> i < 40, i -> i + 1)
                .map(i -> new Refusal(400 + i / 2, "c" + i / 2))
                .toArray(Throwable[]::new));
    for (int generation = 2; generation < 42; generation++) {
      var cause = new Cause("", "", "Error" + generation % 20, null);
      var item = gate.buffer.outcomes.itemFor(generation, "", null, cause, 0);
      item.add(Tally.Kind.FAILURES, 1, cause, false);
    }
    gate.buffer.outcomes.expire(Clock.NEVER);
    var items = gate.buffer.take(true, 0);
    assertEquals(1, items.size());
    Json old = Json.parse(Json.write(items.get(0).item()));
    assertEquals(0, old.integer("generation", -1));
    assertEquals(80, old.object("summary").integer("failures", 0));
    assertEquals(16, old.object("classes").map().size());
    assertEquals(40, old.object("classes").integer("FactsTest$Refusal", 0));
    assertEquals(2, old.object("classes").integer("Error2", 0));
    assertEquals(16, old.objects("facts").size());
    for (Json entry : old.objects("facts")) {
      assertEquals(2, entry.integer("failures", 0));
      assertEquals("FactsTest$Refusal", entry.text("class"));
    }
  }

  @Test
  void oldFactsNameNoClassThatTheirItemLacks() {
    Gate gate = gateAfter(new Refusal(402, "expired_card"));
    for (int status = 500; status < 516; status++) {
      var cause = new Cause("", "", String.valueOf(status), null);
      gate.buffer.outcomes.old().add(Tally.Kind.FAILURES, 1, cause, false);
    }
    gate.buffer.outcomes.expire(Clock.NEVER);
    Json old = gate.buffer.take(true, 0).get(0).item();
    assertEquals(16, old.object("classes").map().size());
    assertEquals(1, old.objects("facts").size());
    assertFalse(old.objects("facts").get(0).has("class"));
  }

  @Test
  void entriesAndItemsAreBounded() {
    List<Json> items =
        itemsOf(
            Stream.iterate(0, i -> i < 1100, i -> i + 1)
                .map(i -> new Refusal(400, "c" + i))
                .toArray(Throwable[]::new));
    assertEquals(64, items.size());
    items.forEach(item -> assertEquals(16, item.list("facts").size()));
    assertEquals(1100 - 63 * 16, items.get(63).object("summary").integer("failures", 0));
  }
}

package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.FactsTest.CompositeException;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Chains;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.springframework.data.elasticsearch.BulkFailureException;
import org.springframework.data.elasticsearch.BulkFailureException.FailureDetails;

/** The facts and the reasons of the errors of databases, in the shapes of their drivers. */
@SuppressWarnings("serial")
final class DatabasesTest {
  private static final SQLException DUPLICATE =
      new SQLException("Duplicate entry 'ann@example.com'", "23000", 1062);

  record ServerErrorMessage(Map<Character, String> mesgParts) {}

  static final class Pgjdbc extends SQLException {
    private final ServerErrorMessage serverError;

    Pgjdbc(String sqlstate, Map<Character, String> parts) {
      super("no such role", sqlstate);
      serverError = new ServerErrorMessage(parts);
    }
  }

  record ErrorDetails(String severityLocalized, String severityNonLocalized) {}

  static final class R2dbc extends RuntimeException {
    public final String sqlState = "22023";
    public ErrorDetails errorDetails;

    R2dbc(String localized, String severity) {
      errorDetails = new ErrorDetails(localized, severity);
    }
  }

  static final class WithSeverity extends RuntimeException {
    public final String severity = "FATAL";
    public String sqlState;

    WithSeverity(String sqlState, Throwable cause) {
      super(cause);
      this.sqlState = sqlState;
    }
  }

  static class Provider extends RuntimeException {
    public final String code = "23505";
    public String details;
  }

  static final class Postgrest extends Provider {
    public String hint;
  }

  private static Json factsOf(Throwable error) {
    return Json.parse(Json.write(Chains.inError(error).encode()));
  }

  private static String reasonOf(Throwable error) {
    return reasonOf(error, builder -> builder);
  }

  private static String reasonOf(Throwable error, UnaryOperator<ClientBuilder> options) {
    ClientBuilder builder =
        BramaClient.builder().variables(Map.of("BRAMA_REASONS", "text")).standalone(true);
    try (BramaClient client = options.apply(builder).build()) {
      Circuit circuit = client.circuitBuilder("db").policy(Policy.empty().maxAttempts(1)).build();
      circuit.acquire().fail(error);
      return circuit.snapshot().reason();
    }
  }

  private static BulkFailureException bulk(Integer... statuses) {
    var items = new TreeMap<String, FailureDetails>();
    for (Integer status : statuses) {
      items.put("id" + items.size(), new FailureDetails(status, "the value 'ann'"));
    }
    return new BulkFailureException(items);
  }

  @Test
  void theUntranslatedSeverityIsAFact() {
    List.of(
            new Pgjdbc("22023", Map.of('S', "SCHWERWIEGEND", 'V', "FATAL")),
            new Pgjdbc("22023", Map.of('S', "PANIC")),
            new R2dbc("SCHWERWIEGEND", "FATAL"),
            new R2dbc("FATAL", null),
            new WithSeverity("22023", null))
        .forEach(error -> assertEquals(true, factsOf(new Exception(error)).is("fatal")));
    List.of(
            new Pgjdbc("22023", Map.of('S', "FEHLER", 'V', "ERROR")),
            new R2dbc("ERROR", "ERROR"),
            new WithSeverity(null, DUPLICATE))
        .forEach(error -> assertEquals(false, factsOf(error).has("fatal")));
  }

  @Test
  void aCodeBesideDetailsAndAHintIsASqlstate() {
    assertEquals("23505", factsOf(new Postgrest()).text("sqlstate"));
    assertEquals(false, factsOf(new Provider()).has("sqlstate"));
  }

  @Test
  void theItemsOfABulkRequestAreAGroup() {
    assertEquals("{\"status\":400}", Json.write(factsOf(bulk(400, 400))));
    assertEquals(
        "{\"members\":[{\"status\":400},{\"status\":503},{}]}",
        Json.write(factsOf(new Exception(bulk(400, 503, null)))));
    assertEquals(
        "BulkFailureException: HTTP status 400, HTTP status 503", reasonOf(bulk(400, 503)));
    assertEquals("BulkFailureException", reasonOf(new BulkFailureException(Map.of("id", "ann"))));
  }

  @Test
  void aClientErrorHasNoValueInItsReason() {
    assertEquals("SQLException: error 1062", reasonOf(DUPLICATE));
    assertEquals("Exception: error 1062", reasonOf(new Exception(DUPLICATE)));
    var group = new Exception("ann", new CompositeException(new CompositeException(DUPLICATE)));
    assertEquals("Exception: error 1062", reasonOf(group, client -> client.classify(e -> "own")));
    assertEquals("own", reasonOf(DUPLICATE, client -> client.reason(error -> "own")));
    assertEquals(
        "SQLException: SQLSTATE 23000, error 1062",
        reasonOf(DUPLICATE, client -> client.typeOnlyReasons(true)));
  }

  @Test
  void aChosenClassCallsNoGetterOfAnotherError() {
    var error = new FactsTest.Lazy();
    reasonOf(error, client -> client.classify(each -> "own"));
    assertEquals(false, error.calls.contains("code"));
  }

  @Test
  void aFailureKeepsItsText() {
    assertEquals(
        "SQLException: Too many connections",
        reasonOf(new SQLException("Too many connections", "08004", 1040)));
    assertEquals(
        "DatabasesTest$Pgjdbc: no such role", reasonOf(new Pgjdbc("22023", Map.of('V', "FATAL"))));
    var pool = new SQLTransientConnectionException("no connection", "23000", 1062, DUPLICATE);
    assertEquals("SQLTransientConnectionException: no connection", reasonOf(pool));
  }

  @Test
  void aFailureLosesTheDocumentThatItsDriverAdds() {
    Map.of(
            "Batch entry 0 insert into t values('ann') was aborted: ERROR: no table",
            "Batch entry 0 was aborted: ERROR: no table",
            "Batch entry 1,200 insert into t values('ann\n') was aborted: ERROR: no table",
            "Batch entry 1,200",
            "Command failed with error 13. The full response is {\"ann\": 1}",
            "Command failed with error 13.")
        .forEach(
            (text, reason) ->
                assertEquals("SQLException: " + reason, reasonOf(new SQLException(text, "42P01"))));
    assertEquals(
        "Exception: Batch entry 3 is late", reasonOf(new Exception("Batch entry 3 is late")));
  }
}

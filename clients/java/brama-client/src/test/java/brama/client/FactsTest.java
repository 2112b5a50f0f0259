package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The facts of errors in a report. tests/sdks has the errors of real libraries. */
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

  // The client is not started, so nothing connects or reports.
  private final ClientBuilder client =
      BramaClient.builder().variables(Map.of()).endpoints("127.0.0.1:1");

  private List<Json> itemsOf(Throwable... errors) {
    var context = new Context(new Settings(client));
    var options = new CircuitBuilder("a", builder -> null);
    var gate = new Gate(context, options.name);
    var circuit = new Guard(gate, new Judge(context, options), null);
    Stream.of(errors).forEach(error -> circuit.pastCall(Duration.ZERO).fail(error));
    return gate.recorder.take(true, 0).stream().map(Outcomes.Taken::item).toList();
  }

  private String factsOf(Throwable... errors) {
    return Json.write(itemsOf(errors).get(0).list("facts"))
        .replaceAll("\"|,\"class\":\"[^\"]*\"|,\"failures\":1", "");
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
    assertEquals("[]", factsOf(new DatabaseError(), new Refusal(137, ""), new Refusal(600, "")));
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
  void aGroupHasTheFactsOnWhichItsMembersAgree() {
    var missing = new Refusal(404, "");
    assertEquals(factsOf(missing), factsOf(new CompositeException(missing, new Refusal(404, ""))));
    assertEquals("[]", factsOf(new CompositeException(missing, new IOException(), missing)));
  }

  @Test
  void theProgramCanKeepCodesOrAllFactsOut() {
    client.typeOnlyReasons(true);
    assertEquals("[{status:402}]", factsOf(new Refusal(402, "card_declined")));
    client.classify(error -> "mine");
    assertEquals("[]", factsOf(new Refusal(402, "card_declined")));
  }

  @Test
  void timesShareAnEntryAndPauseNothing() {
    client.typeOnlyReasons(true);
    Throwable[] errors = {
      new Refusal(403, "").with("RETRY-AFTER", "7"),
      new Refusal(403, "").with("Retry-After", "soon"),
      new Refusal(403, "").with("Retry-After-Ms", "250.2")
    };
    assertEquals("[{status:403},{status:403,retry_after_ms:250,failures:2}]", factsOf(errors));
    assertFalse(itemsOf(errors).get(0).has("retry_after_ms"));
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

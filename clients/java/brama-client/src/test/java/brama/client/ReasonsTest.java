package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.FactsTest.CompositeException;
import brama.client.FactsTest.Refusal;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketException;
import java.net.UnknownHostException;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.List;
import java.util.Map;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;

/** The parts of a reason. {@link SentBytesTest} has real errors and a real node. */
@SuppressWarnings("serial")
final class ReasonsTest {
  static final class ExpiredToken extends RuntimeException {
    public final int status = 401;
  }

  static final class WithReason extends RuntimeException {
    public final String reason;

    WithReason(String reason, String message) {
      super(message);
      this.reason = reason;
    }
  }

  private static String reasonOf(Throwable error) {
    return reasonOf(error, builder -> builder);
  }

  private static String reasonOf(Throwable error, UnaryOperator<ClientBuilder> options) {
    ClientBuilder builder = BramaClient.builder().variables(Map.of()).standalone(true);
    try (BramaClient client = options.apply(builder).build()) {
      Circuit circuit = client.circuitBuilder("a").policy(Policy.empty().maxAttempts(1)).build();
      circuit.acquire().fail(error);
      return circuit.snapshot().reason().replaceFirst("^\\w+Test\\$", "");
    }
  }

  @Test
  void aReasonHasTheCodesOfTheErrorAndItsCauses() {
    var declined = new Refusal(402, "expired_card");
    assertEquals("Refusal: HTTP status 402, expired_card", reasonOf(declined));
    assertEquals("Exception: HTTP status 402, expired_card", reasonOf(new Exception(declined)));
    assertEquals("ExpiredToken: HTTP status 401", reasonOf(new ExpiredToken()));
    assertEquals(
        "SQLException: SQLSTATE 08004, error 1040",
        reasonOf(new SQLException("Too many connections", "08004", 1040)));
    assertEquals(
        "SQLException: SQLSTATE 08001, ECONNREFUSED",
        reasonOf(new SQLException("ann", "08001", new ConnectException("Connection refused"))));
    assertEquals("IOException: EPIPE", reasonOf(new IOException("Broken pipe")));
    assertEquals("Exception", reasonOf(new Exception("the body says: Connection refused")));
  }

  @Test
  void withoutCodesItNamesTheInnermostTypeThatSaysSomething() {
    var pool = new SQLTransientConnectionException("ann", new Exception("ann"));
    assertEquals("SQLTransientConnectionException", reasonOf(pool));
    assertEquals(
        "RuntimeException: caused by SQLTransientConnectionException",
        reasonOf(new RuntimeException(pool)));
    assertEquals(
        "Exception: caused by UnknownHostException",
        reasonOf(new Exception(new IOException(new UnknownHostException("ann.example")))));
    assertEquals("IOException", reasonOf(new IOException(new IOException("ann"))));
    var circular = new IOException();
    circular.initCause(new IOException(circular));
    assertEquals("IOException", reasonOf(circular));
  }

  @Test
  void aGroupHasThePartsOfItsFailures() {
    var cancelled = new InterruptedException();
    assertEquals(
        "CompositeException: ECONNRESET",
        reasonOf(new CompositeException(cancelled, new SocketException("Connection reset"))));
    assertEquals(
        "CompositeException: caused by IOException",
        reasonOf(new CompositeException(new IOException(), cancelled)));
  }

  @Test
  void aChosenClassKeepsThePartsAndRunsOnlyCommonGetters() {
    var error = new FactsTest.Lazy();
    assertEquals(
        "Lazy: HTTP status 400, computed", reasonOf(error, client -> client.classify(e -> "own")));
    assertEquals(List.of("code"), error.calls.stream().filter(c -> !c.equals("status")).toList());
  }

  @Test
  void aMessageOfOneWordIsNoCode() {
    assertEquals("WithReason", reasonOf(new WithReason("ann", "ann")));
    assertEquals("WithReason", reasonOf(new WithReason("no account of ann", "refused")));
    assertEquals("WithReason: quotaExceeded", reasonOf(new WithReason("quotaExceeded", "ann")));
  }

  @Test
  void aTextIsOneLineWithoutSecrets() {
    var error = new IOException("\n login: password=hunter2\nsecond line");
    assertEquals(
        "IOException: login: password=***",
        reasonOf(error, client -> client.typeOnlyReasons(false)));
    assertEquals(
        "login: password=***", reasonOf(error, client -> client.reason(Throwable::getMessage)));
  }
}

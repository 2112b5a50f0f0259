package brama.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.FactsTest.CompositeException;
import brama.client.FactsTest.Refusal;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Records all that a client sends to a real node, and looks for the texts of errors in it. */
@Timeout(180)
@EnabledIfEnvironmentVariable(named = "BRAMA_BIN", matches = ".+")
final class SentBytesTest {
  private static final String MARKER = "MARKER4711";
  private static final InetAddress LOOPBACK = InetAddress.getLoopbackAddress();

  private static int node;

  private final ByteArrayOutputStream sent = new ByteArrayOutputStream();
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private ServerSocket proxy;

  @BeforeAll
  static void startNode() {
    node = LocalNode.start();
  }

  @BeforeEach
  void startProxy() throws IOException {
    proxy = new ServerSocket(0, 50, LOOPBACK);
    threads.submit(this::accept);
  }

  @AfterEach
  void stopProxy() throws IOException {
    proxy.close();
    threads.shutdownNow();
  }

  private Void accept() throws IOException {
    while (true) {
      Socket client = proxy.accept();
      var server = new Socket(LOOPBACK, node);
      threads.submit(() -> copy(client, server, sent));
      threads.submit(() -> copy(server, client, OutputStream.nullOutputStream()));
    }
  }

  private static Void copy(Socket from, Socket to, OutputStream record) throws IOException {
    try (from;
        to) {
      to.setTcpNoDelay(true);
      byte[] buffer = new byte[16_384];
      for (int size; (size = from.getInputStream().read(buffer)) > 0; ) {
        record.write(buffer, 0, size);
        to.getOutputStream().write(buffer, 0, size);
      }
    }
    return null;
  }

  private BramaClient client(Map<String, String> variables) {
    Duration timeout = Duration.ofSeconds(60);
    return BramaClient.builder()
        .variables(variables)
        .endpoints("127.0.0.1:" + proxy.getLocalPort())
        .timeout(timeout)
        .acquireTimeout(timeout)
        .unreachableAfter(timeout)
        .build();
  }

  private static Circuit tolerant(BramaClient client, String name) {
    return client.circuitBuilder(name).policy(Policy.empty().maxAttempts(100)).build();
  }

  private static Object storedReason(BramaClient client, Circuit circuit) {
    assertTrue(client.flush());
    return circuit.status().join().data().get("last_reason");
  }

  private static Object reasonAfter(BramaClient client, Circuit circuit, Throwable error) {
    circuit.acquire().endWith(error);
    return storedReason(client, circuit);
  }

  @Test
  void noTextOfAnErrorLeavesTheProcess() throws Exception {
    try (BramaClient client = client(Map.of());
        var deaf = new Socket()) {
      // The port belongs to this test, and nothing listens on it.
      deaf.bind(new InetSocketAddress(LOOPBACK, 0));
      var url = URI.create("http://127.0.0.1:" + deaf.getLocalPort() + "/bot" + MARKER);
      var request = HttpRequest.newBuilder(url).build();
      var http = HttpClient.newHttpClient();
      Circuit circuit = tolerant(client, "texts");

      var old = assertThrows(IOException.class, () -> circuit.call(url.toURL()::openStream));
      assertEquals("ConnectException: ECONNREFUSED", storedReason(client, circuit));
      var refused =
          assertThrows(
              IOException.class,
              () -> circuit.call(() -> http.send(request, BodyHandlers.discarding())));
      assertTrue(
          storedReason(client, circuit).toString().matches("ConnectException(: ECONNREFUSED)?"));
      var wrapped = new IllegalStateException("GET " + url, refused);
      assertTrue(
          reasonAfter(client, circuit, wrapped)
              .toString()
              .matches("IllegalStateException: (caused by ConnectException|ECONNREFUSED)"));
      assertEquals(
          "FactsTest$CompositeException: ECONNREFUSED",
          reasonAfter(client, circuit, new CompositeException(new IOException(MARKER), old)));
      assertEquals(
          "Exception: caused by IOException",
          reasonAfter(client, circuit, new Exception(new IOException(MARKER))));
      assertEquals(
          "SQLException: SQLSTATE 53300",
          reasonAfter(client, circuit, new SQLException(MARKER, "53300")));
    }
    assertTrue(sent.toString(UTF_8).contains("ECONNREFUSED"));
    assertFalse(sent.toString(UTF_8).contains(MARKER));
  }

  @Test
  void aProgramCanSendTextsOrStateAReason() {
    try (BramaClient client = client(Map.of("BRAMA_REASONS", "text"))) {
      assertEquals(
          "IOException: " + MARKER,
          reasonAfter(client, tolerant(client, "text"), new IOException(MARKER)));
    }
    try (BramaClient client = client(Map.of())) {
      Circuit circuit = tolerant(client, "stated");
      circuit.acquire().fail(new Failure("over the quota", "quota", null));
      assertEquals("over the quota", storedReason(client, circuit));
    }
  }

  @Test
  void codesStillGiveTheirMeanings() {
    try (BramaClient client = client(Map.of())) {
      Map.of(
              new Refusal(402, "card_declined"), "wrong_request",
              new SQLException(MARKER, "23505"), "wrong_request",
              new Refusal(400, "ThrottlingException"), "throttled")
          .forEach(
              (error, meaning) -> {
                Circuit circuit =
                    client
                        .circuitBuilder("meaning" + System.identityHashCode(error))
                        .policy(Policy.empty().adaptive(true))
                        .build();
                circuit.register().join();
                reasonAfter(client, circuit, error);
                String data = circuit.status().join().data().toString();
                assertTrue(data.contains("meaning=" + meaning), data);
              });
    }
  }
}

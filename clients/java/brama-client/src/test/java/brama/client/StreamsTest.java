package brama.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandler;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CancellationException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** What the reader of a stream or of an HTTP body sees, and how its call ends. */
@Timeout(120)
final class StreamsTest {
  private static final Duration SHORT = Duration.ofMillis(100);
  private static final HttpClient HTTP =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  private static HttpServer server;

  private final BlockingQueue<Outcome> outcomes = new LinkedBlockingQueue<>();
  private final BramaClient client =
      NoStalls.build(
          BramaClient.builder()
              .variables(Map.of())
              .standalone(true)
              .onCall((name, outcome, took) -> outcomes.add(outcome)));
  private final Circuit circuit = client.circuit("streams");

  @BeforeAll
  static void serve() throws IOException {
    server = HttpServer.create(new InetSocketAddress(InetAddress.ofLiteral("127.0.0.1"), 0), 0);
    server.createContext(
        "/",
        exchange -> {
          String path = exchange.getRequestURI().getPath();
          // The body of /cut and /hang is shorter than its headers say.
          exchange.sendResponseHeaders(
              path.equals("/busy") ? 503 : 200, path.matches("/cut|/hang") ? 100 : 4);
          exchange.getResponseBody().write("a\nb\n".getBytes(UTF_8));
          exchange.getResponseBody().flush();
          if (!path.equals("/hang")) {
            exchange.close();
          }
        });
    server.start();
  }

  @AfterAll
  static void stop() {
    HTTP.shutdownNow();
    server.stop(0);
  }

  @AfterEach
  void eachCallHasEndedOnce() {
    client.close();
    assertEquals(List.of(), List.copyOf(outcomes));
  }

  private static HttpRequest request(String path) {
    String url = "http://127.0.0.1:" + server.getAddress().getPort() + path;
    return HttpRequest.newBuilder(URI.create(url)).build();
  }

  private static <T> HttpResponse<T> get(Circuit circuit, String path, BodyHandler<T> handler)
      throws Exception {
    return circuit.call(() -> HTTP.send(request(path), handler));
  }

  private static Stream<Integer> breakingAfter(int count) {
    return Stream.iterate(0, item -> item + 1)
        .peek(
            item -> {
              if (item == count) {
                throw new IllegalStateException("overloaded");
              }
            });
  }

  private static Stream<Integer> silent() {
    return Stream.generate(
        () -> {
          assertThrows(InterruptedException.class, () -> Thread.sleep(Duration.ofMinutes(2)));
          return 0;
        });
  }

  private void halfOpen() throws InterruptedException {
    circuit.open(null, Duration.ofMillis(1)).join();
    Waiting.until(() -> circuit.snapshot().state() == State.HALF_OPEN);
  }

  @Test
  void aStreamCountsOnceAtItsEnd() {
    Stream<String> items = circuit.iterate(() -> List.of("a", "b").iterator());
    assertNull(outcomes.poll());
    assertEquals(List.of("a", "b"), items.toList());
    assertEquals(Outcome.SUCCESS, outcomes.poll());
    assertEquals(0, circuit.stream(Stream::empty).count());
    assertEquals(Outcome.SUCCESS, outcomes.poll());
    assertEquals(2, circuit.status().join().successes());
  }

  @Test
  void fiveBrokenStreamsOpenTheCircuit() {
    for (int i = 0; i < 5; i++) {
      Stream<Integer> items = circuit.stream(() -> breakingAfter(2));
      assertThrows(IllegalStateException.class, items::toList);
      assertEquals(Outcome.FAILURE, outcomes.poll());
    }
    assertThrows(RejectedException.class, () -> circuit.stream(Stream::empty));
    assertEquals(Outcome.REJECTED, outcomes.poll());
    assertEquals(0, circuit.status().join().successes());
  }

  @Test
  void anErrorBeforeTheFirstItemComesAtOnceAndClosesTheSource() {
    var closed = new AtomicBoolean();
    AutoCloseable source = () -> closed.set(true);
    assertThrows(
        IllegalStateException.class, () -> circuit.stream(() -> source, _ -> breakingAfter(0)));
    assertTrue(closed.get());
    assertEquals(Outcome.FAILURE, outcomes.poll());
  }

  @Test
  void theErrorOfTheReaderIsNoFailure() {
    var closed = new AtomicBoolean();
    try (var items = circuit.stream(() -> Stream.of(0, 1).onClose(() -> closed.set(true)))) {
      assertThrows(ArithmeticException.class, () -> items.map(item -> 1 / item).toList());
    }
    assertTrue(closed.get());
    assertEquals(Outcome.SUCCESS, outcomes.poll());
  }

  @Test
  void eitherTimeoutEndsTheWaitForTheFirstItem() {
    for (Circuit limited : List.of(circuit.withTimeout(SHORT), circuit.withStreamTimeout(SHORT))) {
      assertThrows(CallTimeoutException.class, () -> limited.stream(() -> silent()));
      assertEquals(Outcome.FAILURE, outcomes.poll());
    }
  }

  @Test
  void theTimeOfTheReaderDoesNotCount() throws Exception {
    Duration limit = Duration.ofSeconds(2);
    Circuit limited = client.circuitBuilder("slow").timeout(limit).streamTimeout(limit).build();
    Stream<Integer> items = limited.stream(() -> Stream.of(1, 2));
    Thread.sleep(limit.plus(SHORT));
    assertEquals(List.of(1, 2), items.toList());
    assertEquals(Outcome.SUCCESS, outcomes.poll());
  }

  @Test
  void anInterruptOfTheReaderCancelsTheStream() {
    Circuit limited = circuit.withStreamTimeout(Duration.ofMinutes(1));
    Thread.currentThread().interrupt();
    assertThrows(CancellationException.class, () -> limited.stream(() -> silent()));
    assertTrue(Thread.interrupted());
    assertEquals(Outcome.IGNORED, outcomes.poll());
  }

  @Test
  void aCallEndsWithItsBody() throws Exception {
    HttpResponse<InputStream> good = get(circuit, "/good", BodyHandlers.ofInputStream());
    assertEquals("a\nb\n", new String(good.body().readAllBytes(), UTF_8));
    assertEquals("4", good.headers().firstValue("Content-Length").orElseThrow());
    assertTrue(good.equals(good));
    assertEquals(Outcome.SUCCESS, outcomes.take());

    InputStream cut = get(circuit, "/cut", BodyHandlers.ofInputStream()).body();
    assertThrows(IOException.class, cut::readAllBytes);
    assertEquals(Outcome.FAILURE, outcomes.take());
  }

  @Test
  void aHangingBodyTimesOut() throws Exception {
    Circuit limited = circuit.withStreamTimeout(SHORT);
    InputStream bytes = get(limited, "/hang", BodyHandlers.ofInputStream()).body();
    assertThrows(CallTimeoutException.class, bytes::readAllBytes);
    assertThrows(CallTimeoutException.class, bytes::read);
    assertEquals(Outcome.FAILURE, outcomes.take());

    var response =
        limited.callAsync(() -> HTTP.sendAsync(request("/hang"), BodyHandlers.ofLines()));
    assertThrows(CallTimeoutException.class, response.get().body()::toList);
    assertEquals(Outcome.FAILURE, outcomes.take());
  }

  @Test
  void anErrorResponseEndsAtItsHeaders() throws Exception {
    var response = HTTP.send(request("/busy"), BodyHandlers.ofLines());
    assertSame(response, circuit.call(() -> response));
    assertEquals(Outcome.FAILURE, outcomes.poll());
    assertEquals(List.of("a", "b"), circuit.stream(() -> response, HttpResponse::body).toList());
    assertEquals(Outcome.FAILURE, outcomes.poll());
  }

  @Test
  void aBodyThatWasReadInsideTheCallSucceeds() throws Exception {
    var response = HTTP.send(request("/good"), BodyHandlers.ofLines());
    assertEquals(2, response.body().count());
    assertEquals(200, circuit.call(() -> response).statusCode());
    assertEquals(Outcome.SUCCESS, outcomes.take());
  }

  @Test
  void aProbeThatItsReaderDropsClosesTheCircuit() throws Exception {
    halfOpen();
    assertEquals(200, get(circuit, "/hang", BodyHandlers.ofInputStream()).statusCode());
    assertEquals(Outcome.SUCCESS, outcomes.take());
    assertEquals(State.CLOSED, circuit.snapshot().state());

    halfOpen();
    assertEquals(0, circuit.stream(() -> breakingAfter(5)).findFirst().orElseThrow());
    assertEquals(Outcome.SUCCESS, outcomes.take());
    assertEquals(State.CLOSED, circuit.snapshot().state());
  }
}

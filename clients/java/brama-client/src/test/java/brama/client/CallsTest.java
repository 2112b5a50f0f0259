package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Gate;
import brama.client.internal.api.Client;
import brama.client.internal.base.Clock;
import brama.client.internal.outcome.FailureKind;
import brama.client.internal.session.Gates;
import brama.client.junit.BramaExtension;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.io.UncheckedIOException;
import java.lang.ref.WeakReference;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.URL;
import java.net.URLClassLoader;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledForJreRange;
import org.junit.jupiter.api.condition.JRE;
import org.junit.jupiter.api.extension.ExtendWith;

/** How calls count, without a cluster. */
@Timeout(120)
@ExtendWith(BramaExtension.class)
final class CallsTest {
  private static final Policy ONE_FAILURE = Policy.empty().maxAttempts(1);
  private static final Duration SHORT = Duration.ofMillis(30);

  private final List<Outcome> outcomes = new CopyOnWriteArrayList<>();

  private ClientBuilder standalone() {
    return BramaClient.builder()
        .variables(Map.of())
        .standalone(true)
        .onCall((circuit, outcome, duration) -> outcomes.add(outcome));
  }

  private static void raise(Circuit circuit, Throwable error) {
    assertSame(
        error,
        assertThrows(
            Throwable.class,
            () ->
                circuit.run(
                    () -> {
                      throw error;
                    })));
  }

  private static Throwable errorOf(CompletableFuture<?> future) {
    return assertThrows(ExecutionException.class, future::get).getCause();
  }

  private static Circuit halfOpen(Circuit circuit) throws InterruptedException {
    circuit.open(null, Duration.ofMillis(1)).join();
    Waiting.until(() -> circuit.snapshot().state() == State.HALF_OPEN);
    return circuit;
  }

  @Test
  void anOpenCircuitChargesNothing(BramaClient client) {
    Circuit payments = client.circuit("payments");
    payments.open("down", null).join();
    assertThrows(RejectedException.class, () -> payments.call(() -> "charged"));
  }

  @Test
  void eachTestGetsClosedCircuits(BramaClient client) {
    Circuit payments = client.circuit("payments");
    assertEquals("charged", payments.call(() -> "charged"));
    payments.open("down", null).join();
  }

  @Test
  void errorsOfTheCallerAndCancellationsAreIgnored() {
    try (BramaClient client = standalone().build()) {
      Circuit circuit = client.circuitBuilder("a").policy(ONE_FAILURE).build();
      var rejection =
          new RejectedException(new Rejection(new CircuitName("", "b"), State.OPEN, null, null));
      raise(circuit, new IllegalStateException(new CompletionException(rejection)));
      raise(circuit, new InterruptedException());
      raise(circuit, new ExecutionException(new CancellationException()));
      raise(circuit, new RejectedExecutionException());
      raise(circuit, new OutOfMemoryError());
      assertThrows(
          IllegalArgumentException.class,
          () -> circuit.call(() -> HttpRequest.newBuilder().header("X-Api-Key", "a\nb")));
      assertThrows(IllegalArgumentException.class, () -> circuit.call(() -> URI.create("a b")));
      assertEquals(Collections.nCopies(7, Outcome.IGNORED), outcomes);
      raise(circuit, new NumberFormatException("of the response"));
      assertEquals("NumberFormatException", circuit.snapshot().reason());
    }
  }

  @Test
  void timeoutsOfAllKindsHaveOneClass(BramaClient client) {
    Circuit circuit = client.circuitBuilder("a").policy(ONE_FAILURE.ignoreClass("timeout")).build();
    raise(circuit, new UncheckedIOException(new SocketTimeoutException()));
    raise(circuit, new java.net.http.HttpConnectTimeoutException(""));
    raise(circuit, new ExecutionException(new TimeoutException()));
    assertEquals(State.CLOSED, circuit.snapshot().state());
    assertEquals(FailureKind.TIMEOUT, FailureKind.of(new SocketTimeoutException()));
    assertEquals(FailureKind.TIMEOUT, FailureKind.of(new InterruptedIOException("timeout")));
    raise(circuit, new ConnectException());
    assertEquals(State.OPEN, circuit.snapshot().state());
  }

  /** Has the getter of Spring's and of the AWS SDK's errors. */
  @SuppressWarnings("serial")
  public static class Missing extends RuntimeException {
    public int getStatusCode() {
      return 404;
    }
  }

  @Test
  void aRuleForTheTypeComesAfterAnIgnoredStatus(BramaClient client) {
    Policy policy = ONE_FAILURE.ignoreClass("404").ignoreClass("SocketTimeoutException");
    Circuit circuit = client.circuitBuilder("a").policy(policy).build();
    raise(circuit, new Missing());
    raise(circuit, new SocketTimeoutException());
    assertEquals(State.CLOSED, circuit.snapshot().state());
    Policy byType = Policy.empty().classAttempts("CallsTest$Missing", 1);
    client.circuitBuilder("a").policy(byType.ignoreClass("404")).build();
    raise(circuit, new Missing());
    assertEquals(State.CLOSED, circuit.snapshot().state());
    client.circuitBuilder("a").policy(byType.classAttempts("404", 9)).build();
    raise(circuit, new Missing());
    assertEquals("CallsTest$Missing: HTTP status 404", circuit.snapshot().reason());
  }

  @Test
  void anErrorThatTheCallerPutsIntoItsFutureIsIgnored() {
    try (BramaClient client = standalone().build()) {
      client
          .circuit("a")
          .callAsync(CompletableFuture::new)
          .completeExceptionally(new IOException());
      assertEquals(List.of(Outcome.IGNORED), outcomes);
    }
  }

  @Test
  void aStallExcusesATimeoutOnlyIfItTookMostOfTheCall() {
    // The client is not started, so only this test makes its clock tick.
    var client = standalone().assemble();
    Policy policy = Policy.empty().classAttempts("TimeoutException", 9);
    Circuit circuit = client.circuitBuilder("a").policy(policy).build();
    client.runtime.stalls.tickedAt = Clock.read() - 1000 * Clock.SECOND;
    client.runtime.stalls.tick();
    assertEquals(
        Outcome.FAILURE, circuit.pastCall(Duration.ofSeconds(4000)).fail(new TimeoutException()));
    assertEquals(
        Outcome.IGNORED, circuit.pastCall(Duration.ofSeconds(1200)).fail(new TimeoutException()));
  }

  @Test
  void aProbeThatHasLostItsSlotStillCloses(BramaClient client) throws Exception {
    Circuit circuit = halfOpen(client.circuit("a"));
    Call slow = circuit.acquire();
    Gate gate = ((Client) client).runtime.gates.get(circuit.name());
    gate.change(() -> gate.breaker.retryAt = 0);
    assertTrue(circuit.acquire().isProbe());
    slow.succeed();
    assertEquals(State.CLOSED, circuit.snapshot().state());
  }

  @Test
  void siblingsWaitForAProbeThatTheyWouldCancel(BramaClient client) throws Exception {
    Siblings.close(halfOpen(client.circuit("a")));
  }

  @Test
  void nestedBlocksOfAcquireClose(BramaClient client) throws Exception {
    Circuit circuit = halfOpen(client.circuit("a"));
    Runnable nested =
        () -> {
          try (Call outer = circuit.acquire()) {
            circuit.run(() -> {});
            outer.succeed();
          }
        };
    assertThrows(RejectedException.class, nested::run);
    nested.run();
    assertEquals(State.CLOSED, circuit.snapshot().state());
  }

  @Test
  void namesThatTheProgramDropsAreForgotten(BramaClient client) throws Exception {
    Circuit held = client.circuit("held");
    client.circuit("heard").onChange((before, after) -> {});
    held.open(null, Duration.ofHours(1)).join();
    for (int name = 0; name < 100_000; name++) {
      client.circuit("name " + name).run(() -> {});
      if (name == 97_000) {
        client.circuit("open").open(null, Duration.ofHours(1)).join();
      }
    }
    Waiting.until(
        () -> {
          System.gc();
          return ((Client) client).runtime.gates.values().size() == 1004;
        });
    assertEquals(State.OPEN, client.circuit("open").snapshot().state());
    assertEquals(held.snapshot().state(), client.circuit("held").snapshot().state());
  }

  @Test
  void brokenCodeOfOthersFailsNoGuard() {
    @SuppressWarnings("serial")
    var hostile =
        new RuntimeException() {
          @Override
          public String getMessage() {
            throw new AssertionError();
          }

          @Override
          public synchronized Throwable getCause() {
            return this;
          }
        };
    try (BramaClient client =
        standalone()
            .onCall(
                (circuit, outcome, time) -> {
                  throw hostile;
                })
            .build()) {
      Circuit circuit =
          client
              .circuitBuilder("a")
              .policy(ONE_FAILURE)
              .ignore(
                  error -> {
                    throw hostile;
                  })
              .reason(
                  error -> {
                    throw hostile;
                  })
              .judgeResult(
                  result -> {
                    throw hostile;
                  })
              .build();
      assertEquals(1, circuit.call(() -> 1));
      raise(circuit, hostile);
      assertEquals(State.OPEN, circuit.snapshot().state());
    }
  }

  @Test
  void aStageCountsWhenItEndsAndAPlainFutureDoesNot() {
    try (BramaClient client = standalone().build()) {
      Circuit circuit = client.circuit("a");
      var later = new CompletableFuture<String>();
      assertSame(later, circuit.call(() -> later));
      assertEquals(List.of(), outcomes);
      later.completeExceptionally(new IOException());
      circuit.call(() -> new FutureTask<>(() -> 1));
      assertEquals(List.of(Outcome.FAILURE, Outcome.IGNORED), outcomes);
    }
  }

  @Test
  @EnabledForJreRange(min = JRE.JAVA_21)
  void aClosedClientLetsItsClassLoaderGo() throws Exception {
    WeakReference<ClassLoader> loader = useAndUndeploy();
    Waiting.until(
        () -> {
          System.gc();
          return loader.get() == null;
        });
  }

  private static WeakReference<ClassLoader> useAndUndeploy() throws Exception {
    URL[] folders = {
      Path.of("target/classes").toUri().toURL(), Path.of("target/test-classes").toUri().toURL()
    };
    try (var loader = new URLClassLoader(folders, ClassLoader.getPlatformClassLoader())) {
      ((Runnable) loader.loadClass(Application.class.getName()).getConstructor().newInstance())
          .run();
      return new WeakReference<>(loader);
    }
  }

  /** What a servlet container deploys. */
  public static final class Application implements Runnable {
    @Override
    public void run() {
      try (BramaClient client =
          BramaClient.builder().variables(Map.of()).standalone(true).build()) {
        client.circuit("a").call(() -> "a result of the JDK");
        client.circuit("a").acquire().fail(new IOException());
      }
    }
  }

  @Test
  void aTimeoutInterruptsTheCallAndLeavesNoFlag() {
    try (BramaClient client = NoStalls.build(standalone())) {
      Circuit circuit =
          client
              .circuitBuilder("a")
              .policy(Policy.empty().maxAttempts(Policy.OFF))
              .timeout(SHORT)
              .build();
      var error =
          assertThrows(
              CallTimeoutException.class, () -> circuit.run(() -> new CountDownLatch(1).await()));
      assertInstanceOf(InterruptedException.class, error.getCause());
      String late =
          circuit.call(
              () -> {
                while (!Thread.currentThread().isInterrupted()) {
                  LockSupport.park();
                }
                return "late";
              });
      assertEquals("late", late);
      assertFalse(Thread.interrupted());
      assertEquals(List.of(Outcome.FAILURE, Outcome.FAILURE), outcomes);
    }
  }

  @Test
  void timeoutsAndCancellationsReachTheWork() throws InterruptedException {
    try (BramaClient client = NoStalls.build(standalone())) {
      Circuit circuit = client.circuit("a");
      var cancelled = new CompletableFuture<String>();
      circuit.callAsync(() -> cancelled).cancel(true);
      assertTrue(cancelled.isCancelled());
      circuit.callAsync(CompletableFuture::new).completeExceptionally(new TimeoutException());
      var hanging = new CompletableFuture<String>();
      assertInstanceOf(
          CallTimeoutException.class, errorOf(circuit.withTimeout(SHORT).callAsync(() -> hanging)));
      Waiting.until(hanging::isCancelled);
      assertInstanceOf(
          IOException.class,
          errorOf(
              circuit.callAsync(
                  () -> {
                    throw new IOException();
                  })));
      assertEquals(
          List.of(Outcome.IGNORED, Outcome.FAILURE, Outcome.FAILURE, Outcome.FAILURE), outcomes);
    }
  }

  @Test
  void aProbeIncludesTheThreadsThatItStarts(BramaClient client) throws Exception {
    Circuit circuit = halfOpen(client.circuit("a"));
    var inner = new FutureTask<>(() -> circuit.call(() -> "inner"));
    assertEquals(
        "inner",
        circuit.call(
            () -> {
              new Thread(inner).start();
              return inner.get();
            }));
    assertEquals(State.CLOSED, circuit.snapshot().state());
  }

  @Test
  void aProbeThatCallsItsCircuitInALaterStageClosesIt(BramaClient client) throws Exception {
    Circuit circuit = halfOpen(client.circuit("a"));
    Supplier<CompletableFuture<String>> chain =
        () -> {
          var first = new CompletableFuture<String>();
          var result = circuit.callAsync(() -> first.thenApply(text -> circuit.call(() -> text)));
          first.complete("inner");
          return result;
        };
    assertInstanceOf(RejectedException.class, errorOf(chain.get()));
    assertEquals("inner", chain.get().get());
    assertEquals(State.CLOSED, circuit.snapshot().state());
  }

  @Test
  void aFailedHttpResponseIsAFailure() throws Exception {
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.createContext(
        "/",
        exchange -> {
          exchange.getResponseHeaders().add("Retry-After", "7");
          exchange.sendResponseHeaders(Integer.parseInt(exchange.getRequestURI().getQuery()), -1);
          exchange.close();
        });
    server.start();
    try (BramaClient client = standalone().build()) {
      HttpClient http = HttpClient.newHttpClient();
      Function<Integer, HttpRequest> get =
          status ->
              HttpRequest.newBuilder(
                      URI.create(
                          "http://127.0.0.1:" + server.getAddress().getPort() + "/?" + status))
                  .build();
      Circuit circuit = client.circuit("a");
      circuit.call(() -> http.send(get.apply(404), HttpResponse.BodyHandlers.discarding()));
      var response =
          circuit
              .callAsync(
                  () -> http.sendAsync(get.apply(503), HttpResponse.BodyHandlers.discarding()))
              .get();
      assertEquals(List.of(Outcome.SUCCESS, Outcome.FAILURE), outcomes);
      assertEquals(
          new Failure("HTTP status 503", "503", Duration.ofSeconds(7)),
          HttpResponses.failureOf(response));
    } finally {
      server.stop(0);
    }
  }

  @Test
  void aDateInRetryAfterCountsFromThatOfTheResponse() throws Exception {
    String answer =
        "HTTP/1.1 503 Busy\r\nDate: Mon, 01 Jan 2001 00:00:00 GMT\r\n"
            + "Retry-After: Mon, 01 Jan 2001 00:00:07 GMT\r\nContent-Length: 0\r\n\r\n";
    // The JDK's server always sends the date of its own clock.
    try (var server = new ServerSocket(0, 1, InetAddress.getByName("127.0.0.1"))) {
      var request = HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + server.getLocalPort()));
      var response =
          HttpClient.newHttpClient()
              .sendAsync(request.build(), HttpResponse.BodyHandlers.discarding());
      try (Socket socket = server.accept()) {
        socket.getOutputStream().write(answer.getBytes(StandardCharsets.US_ASCII));
        assertEquals(Duration.ofSeconds(7), HttpResponses.failureOf(response.get()).retryAfter());
      }
    }
  }

  @Test
  void aPolicyThatNoClusterHasStaysUntilItsRelease() throws Exception {
    try (var refusing = new Socket()) {
      refusing.bind(new InetSocketAddress("127.0.0.1", 0));
      ClientBuilder offline =
          BramaClient.builder()
              .variables(Map.of())
              .endpoints("127.0.0.1:" + refusing.getLocalPort());
      try (BramaClient client = offline.build()) {
        client.circuitBuilder("kept").policy(ONE_FAILURE).build();
        client.circuitBuilder("released").policy(ONE_FAILURE).build().release();
        client.circuit("plain");
        IntStream.range(0, 1001).forEach(name -> client.circuit("name " + name));
        Gates gates = ((Client) client).runtime.gates;
        Waiting.until(
            () -> {
              System.gc();
              return Stream.of("released", "plain")
                  .allMatch(name -> gates.get(new CircuitName("", name)) == null);
            });
        gates.forgetUnused();
        raise(client.circuit("kept"), new IOException());
        assertEquals(State.OPEN, client.circuit("kept").snapshot().state());
      }
    }
  }

  @Test
  void aRateCountsTheSuccessesOfTheLane(BramaClient client) {
    Policy policy =
        Policy.empty()
            .maxAttempts(Policy.OFF)
            .failureRateThreshold(0.5)
            .minimumCalls(10)
            .window(Duration.ofHours(1));
    Circuit circuit = client.circuitBuilder("a").policy(policy).build();
    IntStream.range(0, 100).forEach(i -> circuit.acquire().succeed());
    long failures =
        Stream.generate(circuit::admit)
            .takeWhile(Call.class::isInstance)
            .peek(call -> ((Call) call).fail(Failure.of("no")))
            .toList()
            .size();
    assertEquals(100, failures);
  }

  @Test
  void aStandaloneClientHasModesAndEvents(BramaClient client) throws InterruptedException {
    Circuit circuit = client.circuitBuilder("a").policy(ONE_FAILURE).build();
    var events = new CopyOnWriteArrayList<String>();
    client.subscribe(EventFilter.of(circuit.name()), event -> events.add(event.type()));
    assertEquals(Mode.FORCED_CLOSED, circuit.setMode(Mode.FORCED_CLOSED, null, null).join().mode());
    raise(circuit, new IOException());
    raise(circuit, new IOException());
    circuit.setMode(Mode.FORCED_OPEN, "work", null).join();
    assertEquals("work", ((Rejection) circuit.admit()).reason());
    circuit.setMode(Mode.FORCED_OPEN, "work", SHORT).join();
    Waiting.until(() -> events.equals(List.of("circuit_opened", "circuit_closed")));
    raise(circuit, new IOException());
    assertEquals(State.OPEN, circuit.snapshot().state());
  }
}

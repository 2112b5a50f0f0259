package brama.client;

import static brama.client.internal.base.Clock.MILLI;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Comparator.comparing;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Gate;
import brama.client.internal.api.Client;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Signal;
import brama.client.internal.session.Cluster;
import brama.client.internal.transport.Connection;
import brama.client.internal.transport.Tls;
import com.sun.net.httpserver.HttpServer;
import com.sun.net.httpserver.HttpsConfigurator;
import com.sun.net.httpserver.HttpsServer;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.logging.Logger;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.X509TrustManager;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/** What the conformance suite cannot ask of a client, with a real cluster. */
@Timeout(180)
@EnabledIfEnvironmentVariable(named = "BRAMA_BIN", matches = ".+")
final class ClusterTest {
  private static final Duration HOUR = Duration.ofHours(1);

  private static String endpoint;

  @BeforeAll
  static void start() {
    endpoint = "127.0.0.1:" + LocalNode.start();
  }

  /** A busy machine must not make the client decide offline. */
  private static ClientBuilder withLongTimeouts() {
    Duration timeout = Duration.ofSeconds(60);
    return BramaClient.builder()
        .variables(Map.of())
        .endpoints(endpoint)
        .timeout(timeout)
        .acquireTimeout(timeout)
        .unreachableAfter(timeout);
  }

  private static Circuit halfOpen(Circuit circuit) throws InterruptedException {
    circuit.open(null, Duration.ofMillis(1)).join();
    Waiting.until(() -> circuit.snapshot().state() == State.HALF_OPEN);
    return circuit;
  }

  private static BramaClient waitingFor(ServerSocket silent) {
    return withLongTimeouts()
        .endpoints("127.0.0.1:" + silent.getLocalPort())
        .acquireTimeout(HOUR)
        .unreachableAfter(HOUR)
        .build();
  }

  private static Json get(String path) throws IOException {
    try (InputStream body = URI.create("http://" + endpoint + path).toURL().openStream()) {
      return Json.parse(new String(body.readAllBytes(), UTF_8));
    }
  }

  @Test
  void theExamplesOfTheReadmeRunAndReportAtTheExit(@TempDir Path folder) throws Exception {
    // `check released-readme` names the folder of the last release.
    String pages = System.getenv().getOrDefault("README_FOLDER", "..");
    String readme = Files.readString(Path.of(pages, "README.md"));
    List<String> examples =
        Pattern.compile("(?s)```java\n(.*?)```")
            .matcher(readme)
            .results()
            .map(block -> block.group(1))
            .limit(3)
            .toList();
    assertTrue(examples.get(0).lines().count() <= 5);
    String source =
        "import brama.client.*; import io.opentelemetry.api.*; import io.opentelemetry.api.common.*;"
            + " import java.time.*; import java.util.concurrent.*; class Example {"
            + " public static void main(String[] a) throws Exception {"
            + String.join("", examples)
            // An offline client would wait only a second at the exit.
            + "while (!brama.health().connected()) Thread.sleep(10); payments.run(() -> {}); }}";
    String classPath =
        Stream.of(System.getProperty("java.class.path").split(File.pathSeparator))
            .filter(entry -> entry.contains("opentelemetry"))
            .reduce("target/classes", (all, jar) -> all + File.pathSeparator + jar);
    var command =
        new ProcessBuilder(
            Path.of(System.getProperty("java.home"), "bin", "java").toString(),
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-cp",
            classPath,
            Files.writeString(folder.resolve("Example.java"), source).toString());
    command.environment().keySet().removeIf(name -> name.startsWith("BRAMA_"));
    command.environment().putAll(Map.of("BRAMA_ENDPOINTS", endpoint, "BRAMA_TIMEOUT", "60s"));
    Process program = command.redirectErrorStream(true).start();
    String output = new String(program.getInputStream().readAllBytes(), UTF_8);
    assertEquals(0, program.waitFor(), output);
    assertTrue(output.contains("charged"), output);
    try (BramaClient client = withLongTimeouts().build()) {
      assertEquals(2, client.circuit("payments").status().join().successes());
    }
  }

  @Test
  void totalsAreExactWithManyThreadsAndChangesOfState() throws Exception {
    var seen = new ConcurrentHashMap<Outcome, Long>();
    ExecutorService threads = Executors.newFixedThreadPool(8);
    try (BramaClient client =
        withLongTimeouts()
            .onCall((name, outcome, time) -> seen.merge(outcome, 1L, Long::sum))
            .build()) {
      Policy policy =
          Policy.empty().maxAttempts(1000).expiry(Duration.ofMillis(20)).slowCallDuration(HOUR);
      Circuit circuit = client.circuitBuilder("threads").policy(policy).build();
      var done = new AtomicBoolean();
      for (int i = 0; i < 8; i++) {
        threads.execute(
            () -> {
              for (int n = 1; !done.get(); n++) {
                if (circuit.admit() instanceof Call call) {
                  var unused = n % 500 == 0 ? call.fail(Failure.of("no")) : call.succeed();
                }
                LockSupport.parkNanos(n % 100 == 0 ? 5 * MILLI : 0);
              }
            });
      }
      for (int i = 0; i < 5; i++) {
        circuit.open(null, Duration.ofMillis(20)).join();
        Waiting.until(() -> circuit.snapshot().state() == State.CLOSED);
      }
      done.set(true);
      threads.shutdown();
      assertTrue(threads.awaitTermination(1, TimeUnit.MINUTES));
      Status status = circuit.status().join();
      assertEquals(
          Stream.of(Outcome.SUCCESS, Outcome.FAILURE, Outcome.REJECTED)
              .map(outcome -> seen.getOrDefault(outcome, 0L))
              .toList(),
          List.of(status.successes(), status.failures(), status.rejected()));
    } finally {
      threads.shutdownNow();
    }
  }

  @Test
  void callsThatCannotWaitGetTheirProbe() throws Exception {
    try (Client client = NoStalls.build(withLongTimeouts())) {
      Policy policy = Policy.empty().probeTimeout(HOUR);
      Circuit circuit = halfOpen(client.circuitBuilder("loop").policy(policy).build());
      // On a busy machine, a permit can wait long for its call.
      client.runtime.gates.get(circuit.name()).permits.keepFor = HOUR.toNanos();
      assertInstanceOf(Rejection.class, circuit.admitNow());
      Waiting.until(
          () ->
              circuit.admitNow() instanceof Call call
                  && call.isProbe()
                  && call.succeed() == Outcome.SUCCESS);
      assertEquals(State.CLOSED, circuit.status().join().state());

      Circuit async = halfOpen(client.circuitBuilder("async").policy(policy).build());
      client.runtime.gates.get(async.name()).permits.keepFor = HOUR.toNanos();
      assertTrue(async.callAsync(() -> CompletableFuture.completedFuture(true)).join());
      assertEquals(State.CLOSED, async.status().join().state());
    }
  }

  @Test
  void oldClientErrorsCountAsSuch() throws Exception {
    try (Client client = NoStalls.build(withLongTimeouts())) {
      Circuit circuit =
          client.circuitBuilder("old outcomes").policy(Policy.empty().adaptive(true)).build();
      circuit.register().join();
      circuit.run(() -> {});
      Gate gate = client.runtime.gates.get(circuit.name());
      List<Exception> errors =
          List.of(
              new FactsTest.Refusal(404, ""),
              new FactsTest.Refusal(402, "expired_card"),
              new FactsTest.Refusal(503, ""),
              new IOException());
      // With the lock, no report takes an outcome before it is old.
      gate.change(
          () -> {
            errors.forEach(error -> circuit.pastCall(Duration.ZERO).fail(error));
            gate.buffer.outcomes.expire(Clock.NEVER);
          });
      var status = circuit.status().join();
      assertEquals(4, status.failures());
      assertEquals(2, new Json(status.data()).integer("wrong_requests", 0));
    }
  }

  @Test
  void parallelCallsGetTheirPermitsOrWaitForTheProbe() throws Exception {
    try (BramaClient client = withLongTimeouts().build()) {
      Policy three = Policy.empty().halfOpenMaxProbes(3).halfOpenSuccesses(3);
      Circuit circuit = halfOpen(client.circuitBuilder("parallel").policy(three).build());
      for (var admission : Stream.generate(circuit::admitAsync).limit(3).toList()) {
        assertTrue(assertInstanceOf(Call.class, admission.get()).isProbe());
      }
      Policy one = Policy.empty().halfOpenSuccesses(2);
      Siblings.close(halfOpen(client.circuitBuilder("siblings").policy(one).build()));
    }
  }

  @Test
  void aViewBeforeTheFirstHandleRegistersNothing() throws Exception {
    try (BramaClient client = withLongTimeouts().build()) {
      // The first step of `build`, after which its thread can stand still.
      Gate gate = ((Client) client).runtime.gates.use(new CircuitName("", "early")).gate();
      Waiting.until(() -> gate.view.json.has("admit"));
      Circuit later = client.circuit("later");
      Waiting.until(() -> later.snapshot().shared());
      client
          .circuitBuilder("early")
          .policy(Policy.empty().maxAttempts(77))
          .build()
          .register()
          .join();
      assertEquals(77, gate.view.offline.failures());
    }
  }

  @Test
  void aReleasedCircuitIsForgottenAfterItsReport() throws Exception {
    try (BramaClient client = withLongTimeouts().build()) {
      client.circuit("released").run(() -> {});
      client.circuit("released").release();
      Waiting.until(
          () -> {
            System.gc();
            return ((Client) client).runtime.gates.values().isEmpty();
          });
      assertEquals(1, client.circuit("released").status().join().successes());
    }
  }

  @Test
  void aBurstOfNamesLosesNoOutcome() {
    try (BramaClient client = withLongTimeouts().reportInterval(HOUR).build()) {
      var gates = ((Client) client).runtime.gates;
      client.circuit("first of a burst").run(() -> {});
      for (int name = 0; name < 5100; name++) {
        // Without a handle, nothing registers the circuit.
        gates.use(new CircuitName("burst", "c" + name));
      }
      System.gc();
      gates.forgetUnused();
      assertTrue(client.flush());
      assertEquals(0, client.health().dropped());
      assertEquals(1, client.circuit("first of a burst").status().join().successes());
    }
  }

  @Test
  void aLowFeatureLevelCausesAWarningWithTheCommand() throws Exception {
    var node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext(
        "/",
        exchange -> {
          exchange.getRequestBody().readAllBytes();
          exchange.sendResponseHeaders(501, -1);
          exchange.close();
        });
    node.start();
    var warning = new CompletableFuture<String>();
    Logger logger = Logger.getLogger("brama");
    logger.setFilter(
        line -> !(line.getMessage().contains("level 7") && warning.complete(line.getMessage())));
    String old = "127.0.0.1:" + node.getAddress().getPort();
    try (BramaClient client = withLongTimeouts().endpoints(old).stream(false).build()) {
      client.circuit("old");
      assertTrue(warning.get().contains("`brama cluster upgrade`"));
    } finally {
      logger.setFilter(null);
      node.stop(0);
    }
  }

  @Test
  void aPastCallCountsForTheStateInWhichItBegan() throws Exception {
    try (BramaClient client = withLongTimeouts().build()) {
      Policy policy =
          Policy.empty().maxAttempts(1).slowCallDuration(HOUR).window(HOUR).minimumCalls(100);
      Circuit circuit = client.circuitBuilder("past").policy(policy).build();
      circuit.open(null, null).join();
      circuit.reset().join();
      circuit.pastCall(Duration.ofMinutes(10)).fail(Failure.of("old"));
      circuit.acquire().forget();
      assertEquals(State.CLOSED, circuit.status().join().state());
      circuit.acquire().took(Duration.ofHours(2)).succeed();
      assertEquals(1, new Json(circuit.status().join().data()).object("window").integer("slow", 0));
      circuit.pastCall(Duration.ZERO).fail(Failure.of("new"));
      assertTrue(client.flush());
      assertEquals("new", circuit.snapshot().reason());
    }
  }

  @Test
  void aListenerThatHangsAndABusyCommonPoolStopNothing() throws Exception {
    var release = new Semaphore(0);
    for (int i = 0; i < ForkJoinPool.getCommonPoolParallelism(); i++) {
      ForkJoinPool.commonPool().execute(release::acquireUninterruptibly);
    }
    try (BramaClient client = withLongTimeouts().build()) {
      Circuit circuit =
          client.circuitBuilder("listener").policy(Policy.empty().maxAttempts(1)).build();
      var states = new CopyOnWriteArrayList<State>();
      circuit.register().join();
      circuit.onChange(
          (before, after) -> {
            states.add(circuit.status().join().state());
            release.acquireUninterruptibly();
          });
      circuit.acquire().fail(Failure.of("no"));
      Waiting.until(() -> states.equals(List.of(State.OPEN)));
      assertEquals(
          Mode.FORCED_CLOSED, circuit.setMode(Mode.FORCED_CLOSED, null, null).join().mode());
      circuit.run(() -> {});
      var reads = Stream.generate(circuit::status).limit(20).toList();
      reads.forEach(status -> assertEquals(1, status.join().successes()));
    } finally {
      release.release(1000);
    }
  }

  @Test
  void eachClientWarnsOnceOfAModeHoweverManyViewsHaveIt() throws Exception {
    var lines = new CopyOnWriteArrayList<String>();
    Logger logger = Logger.getLogger("brama");
    logger.setFilter(
        line -> !(line.getMessage().contains("warned is in") && lines.add(line.getMessage())));
    Function<Mode, Long> warnings =
        mode -> lines.stream().filter(line -> line.contains(mode.name())).count();
    try (BramaClient operator = withLongTimeouts().build();
        BramaClient service = withLongTimeouts().build()) {
      Circuit commanded = operator.circuit("warned");
      commanded.setMode(Mode.FORCED_OPEN, null, null).join();
      Circuit circuit = service.circuit("warned");
      for (int view = 0; view < 3; view++) {
        commanded.setMode(Mode.FORCED_OPEN, "reason " + view, null).join();
        assertEquals(Mode.FORCED_OPEN, circuit.register().join().mode());
      }
      // A client logs in order, so no warning of the first mode follows those of the second.
      commanded.setMode(Mode.METRICS_ONLY, null, null).join();
      Waiting.until(() -> warnings.apply(Mode.METRICS_ONLY) >= 2);
      assertEquals(2, warnings.apply(Mode.FORCED_OPEN));
    } finally {
      logger.setFilter(null);
    }
  }

  @Test
  void anInterruptedThreadClosesWithoutLossAndLeavesNoThread() throws Exception {
    var context = new InheritableThreadLocal<String>();
    var inherited = new CompletableFuture<String>();
    Set<Thread> before = Thread.getAllStackTraces().keySet();
    context.set("a request");
    BramaClient client =
        withLongTimeouts().onConnectivity(online -> inherited.complete(context.get())).build();
    assertNull(inherited.get());
    Circuit circuit = client.circuit("closing");
    circuit.run(() -> {});
    Thread.currentThread().interrupt();
    assertTrue(client.close(Duration.ofMinutes(1)));
    assertTrue(Thread.interrupted());
    Waiting.until(
        () ->
            Thread.getAllStackTraces().keySet().stream()
                .noneMatch(
                    thread -> thread.getName().startsWith("brama-") && !before.contains(thread)));
    circuit.run(() -> {});
    assertEquals(1, client.health().dropped());
    try (BramaClient other = withLongTimeouts().build()) {
      assertEquals(1, other.circuit("closing").status().join().successes());
    }
  }

  @Test
  void noEventLoopWaitsForANodeThatHangs() throws Exception {
    try (var silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress())) {
      BramaClient client = waitingFor(silent);
      Circuit circuit = client.circuit("silent");
      CompletableFuture<Admission> waiting = circuit.admitAsync();
      assertInstanceOf(Call.class, circuit.admitNow());
      assertFalse(circuit.snapshot().shared() || waiting.isDone() || circuit.reset().isDone());
      client.close(Duration.ZERO);
      assertInstanceOf(Call.class, waiting.get());
    }
  }

  @Test
  void virtualThreadsWaitWithoutTheirCarriers() throws Exception {
    ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
    try (var silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress())) {
      BramaClient client = waitingFor(silent);
      var waiting = new CopyOnWriteArrayList<Thread>();
      Callable<String> call =
          () -> {
            waiting.add(Thread.currentThread());
            return client.circuit("silent").call(() -> "late");
          };
      // More than the 256 carriers that a JVM has at most.
      var results = Stream.generate(() -> threads.submit(call)).limit(1000).toList();
      Waiting.until(() -> waiting.size() == results.size());
      assertFalse(results.stream().anyMatch(Future::isDone));
      client.close(Duration.ZERO);
      for (Future<String> result : results) {
        assertEquals("late", result.get());
      }
    }
  }

  @Test
  void aTimeoutEndsTheReadOfAVirtualThread() throws Exception {
    ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
    try (var silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
        var socket = new Socket(silent.getInetAddress(), silent.getLocalPort());
        BramaClient client = withLongTimeouts().build()) {
      Circuit circuit = client.circuit("virtual");
      threads.invokeAll(Collections.<Callable<Integer>>nCopies(5000, () -> circuit.call(() -> 1)));
      assertEquals(5000, circuit.status().join().successes());
      Circuit limited = circuit.withTimeout(Duration.ofMillis(30));
      Future<Integer> read =
          threads.submit(() -> limited.call(() -> socket.getInputStream().read()));
      assertInstanceOf(
          CallTimeoutException.class, assertThrows(ExecutionException.class, read::get).getCause());
    }
  }

  @Test
  void aSecondPolicyOfOneClientCausesAWarning() throws Exception {
    var warning = new CompletableFuture<String>();
    Logger logger = Logger.getLogger("brama");
    logger.setFilter(
        line ->
            !(line.getMessage().contains("declared first") && warning.complete(line.getMessage())));
    try (BramaClient client = withLongTimeouts().followDeployment(true).build()) {
      for (int attempts : List.of(3, 7)) {
        client
            .circuitBuilder("twice")
            .policy(Policy.empty().maxAttempts(attempts))
            .build()
            .register()
            .join();
      }
      assertTrue(warning.get().contains("twice"));
    } finally {
      logger.setFilter(null);
    }
  }

  @Test
  void aSlowHandshakeOfTheProcessItselfIsNoTimeout(@TempDir Path folder) throws Exception {
    var init = new ProcessBuilder(System.getenv("BRAMA_BIN"), "init", folder.toString());
    assertEquals(0, init.start().waitFor());
    ClientBuilder node =
        withLongTimeouts().certificate(folder.resolve("node1.crt"), folder.resolve("node1.key"));
    var server = HttpsServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.setHttpsConfigurator(
        new HttpsConfigurator(new Tls(node.ca(folder.resolve("ca.crt")).settings()).context()));
    server.start();
    SSLContext slow = SSLContext.getInstance("TLS");
    slow.init(null, new TrustManager[] {new SlowTrust()}, null);
    ClientBuilder options =
        withLongTimeouts().endpoints("127.0.0.1:" + server.getAddress().getPort());
    var unstarted = options.sslContext(slow).assemble();
    var connection =
        new Connection(unstarted.runtime.network, unstarted.runtime.network.nodes.home);
    Executable request = () -> connection.request("/", () -> null, SlowTrust.TIME / 2);
    try {
      Waiting.until(() -> assertThrows(ClusterException.class, request).status() == 404);
    } finally {
      connection.close();
      server.stop(0);
    }
  }

  @Test
  void aRefusedTokenFailsARegistration() throws IOException {
    var node = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    node.createContext(
        "/",
        exchange -> {
          exchange.getRequestBody().readAllBytes();
          exchange.sendResponseHeaders(401, -1);
          exchange.close();
        });
    node.start();
    String refusing = "127.0.0.1:" + node.getAddress().getPort();
    try (BramaClient client = withLongTimeouts().endpoints(refusing).timeout(HOUR).build()) {
      var error = assertThrows(ExecutionException.class, client.circuit("a").register()::get);
      assertEquals(401, assertInstanceOf(ClusterException.class, error.getCause()).status());
    } finally {
      node.stop(0);
    }
  }

  private static final class SlowTrust implements X509TrustManager {
    static final long TIME = 1000 * MILLI;

    @Override
    public void checkServerTrusted(X509Certificate[] chain, String type) {
      new Signal().await(Clock.read() + TIME);
    }

    @Override
    public void checkClientTrusted(X509Certificate[] chain, String type) {}

    @Override
    public X509Certificate[] getAcceptedIssuers() {
      return new X509Certificate[0];
    }
  }

  @Test
  void anAdaptiveOutageIsDown() throws Exception {
    try (BramaClient client = withLongTimeouts().build()) {
      Circuit circuit = client.circuitBuilder("dead").policy(Policy.empty().adaptive(true)).build();
      circuit.register().join();
      IntStream.range(0, 300).forEach(call -> circuit.run(() -> {}));
      assertTrue(client.flush());
      var conditions = new CopyOnWriteArrayList<String>();
      client.subscribe(
          new EventFilter(Set.of(circuit.name()), Set.of(), Set.of("condition_change"), null),
          event -> conditions.add(event.condition()));
      Waiting.until(
          () -> {
            try {
              for (int call = 0; call < 200; call++) {
                circuit.acquire().fail(Failure.of("PRIVATE"));
              }
              return false;
            } catch (RejectedException rejected) {
              assertFalse(rejected.getMessage().contains("PRIVATE"));
              return rejected.rejectionCause().equals("shedding")
                  && "PRIVATE".equals(rejected.rejection().reason())
                  && "down".equals(circuit.status().join().condition());
            }
          });
      circuit.reset().join();
      Waiting.until(() -> conditions.contains("healthy"));
      assertTrue(Set.of("limited", "down").contains(conditions.get(0)));
    }
  }

  @Test
  void aSubscriptionTakesAThousandCircuits() throws Exception {
    try (BramaClient client = withLongTimeouts().build()) {
      var names =
          IntStream.range(0, 1000)
              .mapToObj(i -> new CircuitName("many", "c" + i))
              .toArray(CircuitName[]::new);
      var opened = new CompletableFuture<CircuitName>();
      client.subscribe(
          new EventFilter(Set.of(names), Set.of(), Set.of("circuit_opened"), null),
          event -> opened.complete(event.circuit()));
      client.circuit("other").open(null, null).join();
      client.circuitBuilder("c7").scope("many").build().open(null, null).join();
      assertEquals(names[7], opened.get());
      assertThrows(
          ClusterException.class,
          () ->
              client.subscribe(
                  new EventFilter(Set.of(), Set.of(), Set.of("nonsense"), null), event -> {}));
    }
  }

  @Test
  void aPolicyHasAllOptionsOfTheSchema() throws Exception {
    Map<Class<?>, Object> values =
        Map.of(
            long.class,
            2L,
            int.class,
            2,
            double.class,
            1.0,
            boolean.class,
            true,
            Duration.class,
            Duration.ofSeconds(2),
            State.class,
            State.CLOSED,
            String.class,
            "503");
    Policy policy = Policy.empty();
    for (Method method :
        Stream.of(Policy.class.getMethods()).sorted(comparing(Method::getName)).toList()) {
      if (method.getReturnType() == Policy.class
          && !Modifier.isStatic(method.getModifiers())
          && method.getParameterCount() > 0) {
        policy =
            (Policy)
                method.invoke(
                    policy, Stream.of(method.getParameterTypes()).map(values::get).toArray());
      }
    }
    Json schema = get("/openapi.json").object("components").object("schemas").object("Policy");
    var options = new TreeSet<>(schema.object("properties").map().keySet());
    options.remove("background_services"); // Operators set it.
    assertEquals(options, policy.json().map().keySet());
    assertEquals(get("/openapi.json").object("info").text("version"), Cluster.VERSION);
    try (BramaClient client = withLongTimeouts().build()) {
      assertTrue(
          client
              .circuitBuilder("options")
              .policy(policy.adaptive(false))
              .build()
              .register()
              .join()
              .shared());
    }
  }
}

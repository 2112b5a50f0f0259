import static java.nio.charset.StandardCharsets.UTF_8;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.ClientBuilder;
import brama.client.Failure;
import brama.client.Outcome;
import brama.client.Policy;
import brama.client.State;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import com.sun.net.httpserver.HttpServer;
import com.zaxxer.hikari.HikariDataSource;
import io.github.resilience4j.bulkhead.Bulkhead;
import io.github.resilience4j.bulkhead.BulkheadConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Context;
import io.grpc.ManagedChannel;
import io.grpc.MethodDescriptor;
import io.grpc.Server;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.inprocess.InProcessChannelBuilder;
import io.grpc.inprocess.InProcessServerBuilder;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.ServerCalls;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Proxy;
import java.net.ConnectException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.EnumMap;
import java.util.Locale;
import java.util.Map;
import java.util.NoSuchElementException;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.apache.commons.dbcp2.PoolableConnectionFactory;
import org.apache.commons.dbcp2.PoolingDataSource;
import org.apache.commons.pool2.impl.GenericObjectPool;
import org.apache.http.HttpHost;
import org.apache.http.HttpResponse;
import org.apache.http.conn.routing.HttpRoute;
import org.apache.http.impl.conn.PoolingHttpClientConnectionManager;
import reactor.core.publisher.Mono;
import reactor.pool.PoolBuilder;
import redis.clients.jedis.JedisPool;

/**
 * Small programs for the Java clients of all releases. See ../README.md. The argument is the
 * version of the client on the class path.
 */
public final class JavaPrograms {
  private static final Duration SHORT = Duration.ofMillis(10);
  private static final Map<Outcome, Integer> COUNTS = new EnumMap<>(Outcome.class);

  private static String version;
  private static BramaClient client;

  /** An error of the program, or of a library that has the body in its message. */
  public static class BankException extends RuntimeException {
    private final int status;

    BankException(int status, String message) {
      super(message);
      this.status = status;
    }

    public int getStatusCode() {
      return status;
    }
  }

  public static class AnswerException extends BankException {
    AnswerException(String body) {
      super(500, body);
    }

    public String getResponseBody() {
      return getMessage();
    }
  }

  public static void main(String[] arguments) throws Exception {
    version = arguments[0];
    kindsOfWork();
    pools();
    refusals();
    grpc();
    classes();
    responses();
    databases();
    program("declared policies of many tenants", JavaPrograms::tenants);
    System.exit(0);
  }

  private static void kindsOfWork() throws Exception {
    program("a value", () -> circuit().call(() -> 4));
    program("an error", () -> raise(circuit(), new ConnectException()));
    program(
        "a stage fails",
        () -> circuit().call(() -> CompletableFuture.failedFuture(new IOException())).join());
    program("a plain future", () -> circuit().call(() -> new FutureTask<>(() -> 1)).isDone());
    program("a publisher", () -> circuit().call(() -> Mono.just(1)).block());
    program("an interrupted call", () -> raise(circuit(), new InterruptedException()));
    program("a cancelled call", () -> circuit().callAsync(CompletableFuture::new).cancel(true));
    program(
        "the caller fails its future",
        () -> circuit().callAsync(CompletableFuture::new).completeExceptionally(new IOException()));

    HttpServer bank = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    bank.createContext(
        "/",
        exchange -> {
          exchange.getResponseHeaders().add("Location", "/a b");
          exchange.sendResponseHeaders(Integer.parseInt(exchange.getRequestURI().getQuery()), -1);
          exchange.close();
        });
    bank.start();
    var http = HttpClient.newBuilder().followRedirects(HttpClient.Redirect.NORMAL).build();
    for (int status : new int[] {404, 503, 302}) {
      var uri = URI.create("http://127.0.0.1:" + bank.getAddress().getPort() + "/?" + status);
      var request = HttpRequest.newBuilder(uri).build();
      program(
          status == 302 ? "an invalid redirect" : "the status " + status,
          () -> circuit().call(() -> http.send(request, BodyHandlers.discarding())).statusCode());
    }
    program("an invalid url", () -> circuit().call(() -> URI.create("a b")));
    program(
        "an invalid header",
        () -> circuit().call(() -> HttpRequest.newBuilder().header("Key", "a\nb")));
  }

  private static void pools() throws Exception {
    var hikari = new HikariDataSource();
    hikari.setDataSource(
        stub(DataSource.class, () -> new CountDownLatch(1).await(1, TimeUnit.DAYS)));
    hikari.setInitializationFailTimeout(-1);
    hikari.setConnectionTimeout(250);
    Exception silence = errorOf(hikari::getConnection);
    timeoutOf("HikariCP", silence);
    program("the reason of a full pool", () -> reasonAfter(silence).replaceAll("\\d+", "N"));
    Exception refusal = refusalInHikari();
    program("the reason of a refusal in a pool", () -> reasonAfter(refusal).replaceAll("\\d+", "N"));
    program(
        "a pool of HikariCP times out in the adapter",
        () -> {
          var config = CircuitBreakerConfig.custom().recordExceptions(SQLException.class).build();
          var registry = BramaCircuitBreakerRegistry.builder(client).build();
          return registry.circuitBreaker("bank", config).executeCallable(() -> raise(silence));
        });

    DataSource database = stub(DataSource.class, () -> stub(Connection.class, () -> null));
    var tomcat = new org.apache.tomcat.jdbc.pool.DataSource();
    tomcat.setDataSource(database);
    tomcat.setInitialSize(0);
    tomcat.setMaxActive(1);
    tomcat.setMaxWait(10);
    tomcat.getConnection();
    timeoutOf("Tomcat", errorOf(tomcat::getConnection));

    var factory = new PoolableConnectionFactory(database::getConnection, null);
    var dbcp = new GenericObjectPool<>(factory);
    dbcp.setMaxTotal(0);
    dbcp.setMaxWait(SHORT);
    timeoutOf("DBCP", errorOf(new PoolingDataSource<>(dbcp)::getConnection));

    var jedis = new JedisPool("127.0.0.1", 1); // Without a place, it never connects.
    jedis.setMaxTotal(0);
    jedis.setMaxWait(SHORT);
    timeoutOf("Jedis", errorOf(jedis::getResource));
    jedis.setBlockWhenExhausted(false);
    program("a pool of Jedis does not wait", () -> circuit().call(jedis::getResource));

    var apache = new PoolingHttpClientConnectionManager();
    var route = new HttpRoute(new HttpHost("127.0.0.1", 1));
    Callable<?> lease = () -> apache.requestConnection(route, null).get(10, TimeUnit.MILLISECONDS);
    apache.setMaxTotal(1);
    apache.requestConnection(route, null).get(0, TimeUnit.SECONDS);
    timeoutOf("HttpClient", errorOf(lease));

    var reactor = PoolBuilder.from(Mono.just(1)).sizeBetween(0, 1).maxPendingAcquire(1).buildPool();
    reactor.acquire().block();
    timeoutOf("Reactor", errorOf(() -> reactor.acquire(SHORT).block()));
    reactor.acquire().subscribe();
    program(
        "a pool of Reactor does not wait", () -> circuit().call(() -> reactor.acquire().block()));
  }

  private static Exception refusalInHikari() throws IOException {
    try (var deaf = new Socket();
        var hikari = new HikariDataSource()) {
      deaf.bind(new InetSocketAddress("127.0.0.1", 0));
      hikari.setDataSource(
          stub(DataSource.class, () -> new Socket("127.0.0.1", deaf.getLocalPort())));
      hikari.setPoolName("bank");
      hikari.setInitializationFailTimeout(-1);
      hikari.setConnectionTimeout(250);
      Exception error = errorOf(hikari::getConnection);
      // On a busy machine, the wait can end before the pool's first attempt.
      while (error.getCause() == null) {
        error = errorOf(hikari::getConnection);
      }
      return error;
    }
  }

  /** The error is made before the call, because a stall of the machine could excuse a timeout. */
  private static void timeoutOf(String pool, Exception error) {
    String name = "a pool of " + pool + " times out";
    program(
        name,
        () -> {
          circuit().run(() -> {});
          return raise(circuit(), error);
        });
    program(
        name + " while calls succeed",
        () ->
            circuit()
                .call(
                    () -> {
                      CompletableFuture.runAsync(() -> circuit().run(() -> {})).join();
                      return raise(error);
                    }));
  }

  private static void refusals() {
    var bulkhead = Bulkhead.of("full", BulkheadConfig.custom().maxConcurrentCalls(0).build());
    var breaker = CircuitBreaker.ofDefaults("open");
    breaker.transitionToForcedOpenState();
    program("a full bulkhead", () -> circuit().call(() -> bulkhead.executeSupplier(() -> 1)));
    program("another breaker", () -> circuit().call(() -> breaker.executeSupplier(() -> 1)));
    program(
        "a full bulkhead in the adapter",
        () ->
            BramaCircuitBreakerRegistry.builder(client)
                .build()
                .circuitBreaker("bank")
                .executeSupplier(() -> bulkhead.executeSupplier(() -> 1)));
    program(
        "a rejection by another circuit",
        () -> {
          Circuit other = client.circuit("other");
          other.open(null, null).join();
          return circuit().call(() -> other.call(() -> 1));
        });
    program(
        "an own error with the text of a pool",
        () -> raise(circuit(), new NoSuchElementException("Pool exhausted")));
  }

  private static void grpc() throws IOException {
    var marshaller =
        new MethodDescriptor.Marshaller<String>() {
          @Override
          public InputStream stream(String text) {
            return new java.io.ByteArrayInputStream(text.getBytes(UTF_8));
          }

          @Override
          public String parse(InputStream stream) {
            return new java.util.Scanner(stream, UTF_8).next();
          }
        };
    var pay =
        MethodDescriptor.newBuilder(marshaller, marshaller)
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName("Bank/Pay")
            .build();
    ServerCalls.UnaryMethod<String, String> answer =
        (wish, response) -> {
          if (wish.startsWith("answer")) {
            response.onNext("paid");
          }
          if (wish.endsWith("reset")) {
            response.onNext("twice");
          } else if (wish.endsWith("cancel")) {
            response.onError(Status.CANCELLED.withDescription("restarting").asException());
          }
        };
    var service =
        ServerServiceDefinition.builder("Bank").addMethod(pay, ServerCalls.asyncUnaryCall(answer));
    Server server = InProcessServerBuilder.forName("bank").addService(service.build()).build();
    server.start();
    ManagedChannel channel = InProcessChannelBuilder.forName("bank").build();
    Callable<String> hang =
        () ->
            circuit()
                .call(
                    () -> ClientCalls.blockingUnaryCall(channel, pay, CallOptions.DEFAULT, "hang"));
    program(
        "the server cancels an rpc",
        () ->
            circuit()
                .call(
                    () ->
                        ClientCalls.blockingUnaryCall(
                            channel, pay, CallOptions.DEFAULT, "cancel")));
    program(
        "the caller interrupts an rpc",
        () -> {
          Thread.currentThread().interrupt();
          return hang.call();
        });
    program(
        "the caller cancels the context of an rpc",
        () -> {
          Context.CancellableContext context = Context.current().withCancellation();
          context.cancel(null);
          return context.call(hang);
        });
    program(
        "the caller cancels an rpc with a text",
        () -> cancel(channel.newCall(pay, CallOptions.DEFAULT), null));

    var address = new InetSocketAddress("127.0.0.1", 0);
    Server remote =
        NettyServerBuilder.forAddress(address).addService(service.build()).build().start();
    ManagedChannel wire =
        NettyChannelBuilder.forAddress(remote.getListenSockets().get(0)).usePlaintext().build();
    Callable<ClientCall<String, String>> rpc = () -> wire.newCall(pay, CallOptions.DEFAULT);
    for (String wish : new String[] {"cancel", "answer,cancel", "answer,reset"}) {
      program(
          "the server ends a remote rpc by " + wish,
          () -> circuit().call(() -> ClientCalls.futureUnaryCall(rpc.call(), wish).get()));
    }
    program("the caller cancels a remote rpc with a text", () -> cancel(rpc.call(), null));
    program(
        "the caller cancels a remote rpc for a timeout",
        () -> cancel(rpc.call(), new SocketTimeoutException()));
  }

  private static Object cancel(ClientCall<String, String> call, Throwable cause) throws Exception {
    var answer = ClientCalls.futureUnaryCall(call, "hang");
    call.cancel("the user has left", cause);
    return raise(circuit(), errorOf(answer::get));
  }

  private static void classes() {
    var missing = new BankException(404, "no such account");
    Policy byType = Policy.empty().classAttempts("JavaPrograms$BankException", 3);
    program("an ignored status", () -> raise(circuit(Policy.empty().ignoreClass("404")), missing));
    program(
        "an ignored status with a rule for its type",
        () -> raise(circuit(byType.ignoreClass("404")), missing));
    program(
        "an ignored timeout with a rule for its type",
        () -> {
          Policy policy = Policy.empty().classAttempts("SocketTimeoutException", 3);
          return raise(circuit(policy.ignoreClass("timeout")), new SocketTimeoutException());
        });
    program(
        "an ignored type with a rule for its status",
        () -> {
          Policy policy = Policy.empty().ignoreClass("JavaPrograms$BankException");
          return raise(circuit(policy.classAttempts("404", 3)), missing);
        });
    program("an ignored range", () -> raise(circuit(byType.ignoreClass("4xx")), missing));
    program(
        "an exact status in an ignored range",
        () -> raise(circuit(Policy.empty().ignoreClass("4xx").classAttempts("404", 3)), missing));
    program(
        "one count for a range",
        () -> {
          Circuit circuit = circuit(Policy.empty().classAttempts("5xx", 2));
          circuit.acquire().fail(new BankException(502, ""));
          circuit.acquire().fail(new BankException(503, ""));
          return circuit.snapshot().state();
        });
    program(
        "the reason of an error with a status",
        () -> reasonAfter(new BankException(500, "the ledger is locked")));
    String body = new String("no account of Jane Doe".getBytes(UTF_8), UTF_8);
    program(
        "the reason of an error with a status and a body",
        () -> reasonAfter(new BankException(502, body)));
    var refused = new ConnectException("refused");
    var unreachable = new BankException(502, "the ledger: " + refused.getMessage());
    unreachable.initCause(refused);
    program("the reason of an error with a status and no answer", () -> reasonAfter(unreachable));
    program(
        "the reason of an error with a response",
        () -> reasonAfter(new AnswerException("PRIVATE")));
  }

  /** Each program returns how often Brama has called a method of a mocked response. */
  private static void responses() {
    program("a mocked response", () -> callsOfMock(response -> circuit().call(() -> response)));
    program(
        "a mocked response with an own class",
        () ->
            callsOfMock(
                response ->
                    client
                        .circuitBuilder("bank")
                        .judgeResult(result -> new Failure("busy", "503", null))
                        .build()
                        .call(() -> response)));
    Map.of(
            "a mocked response in the adapter",
            CircuitBreakerConfig.ofDefaults(),
            "a mocked response in the adapter with a rule",
            CircuitBreakerConfig.custom().recordResult(result -> false).build())
        .forEach(
            (name, config) ->
                program(
                    name,
                    () ->
                        callsOfMock(
                            response ->
                                BramaCircuitBreakerRegistry.builder(client)
                                    .build()
                                    .circuitBreaker("bank", config)
                                    .executeSupplier(() -> response))));
  }

  private static int callsOfMock(Consumer<Object> guard) {
    var calls = new AtomicInteger();
    guard.accept(
        Proxy.newProxyInstance(
            JavaPrograms.class.getClassLoader(),
            new Class<?>[] {HttpResponse.class},
            (proxy, method, arguments) -> {
              calls.incrementAndGet();
              return null;
            }));
    return calls.get();
  }

  private static void databases() {
    program(
        "the reason of a duplicate key",
        () -> reasonAfter(new SQLException("Duplicate entry 'ann'", "23000", 1062)));
    program(
        "the reason of a full database",
        () -> reasonAfter(new SQLException("Too many connections", "08004", 1040)));
  }

  /** Returns how many of ten tenants open after the two failures of their policy. */
  private static long tenants() {
    for (int tenant = 0; tenant < 3000; tenant++) {
      client.circuitBuilder("tenant " + tenant).policy(Policy.empty().maxAttempts(2)).build();
      if (tenant == 1500) {
        System.gc();
      }
    }
    return IntStream.range(0, 10)
        .mapToObj(tenant -> client.circuit("tenant " + tenant))
        .filter(
            circuit -> {
              circuit.acquire().fail(new IOException());
              circuit.acquire().fail(new IOException());
              return circuit.snapshot().state() == State.OPEN;
            })
        .count();
  }

  private static void program(String name, Callable<?> program) {
    ClientBuilder builder = BramaClient.builder().variables(Map.of()).standalone(true);
    client = builder.onCall((circuit, outcome, duration) -> count(outcome)).build();
    COUNTS.clear();
    String result;
    try {
      result = "returns " + program.call();
    } catch (Exception error) {
      result = "throws " + error.getClass().getSimpleName();
    }
    Thread.interrupted();
    client.close();
    String counted =
        COUNTS.entrySet().stream()
            .map(count -> count.getKey().name().toLowerCase(Locale.ROOT) + " " + count.getValue())
            .collect(Collectors.joining(", "));
    System.out.println(version + " | " + name + " | " + result + "; " + counted);
  }

  private static synchronized void count(Outcome outcome) {
    COUNTS.merge(outcome, 1, Integer::sum);
  }

  private static Circuit circuit() {
    return client.circuit("bank");
  }

  private static Circuit circuit(Policy policy) {
    return client.circuitBuilder("bank").policy(policy).build();
  }

  private static Object raise(Exception error) throws Exception {
    throw error;
  }

  private static Object raise(Circuit circuit, Exception error) throws Exception {
    return circuit.call(() -> raise(error));
  }

  private static String reasonAfter(Exception error) {
    Circuit circuit = circuit(Policy.empty().maxAttempts(1));
    circuit.acquire().fail(error);
    return circuit.snapshot().reason();
  }

  private static Exception errorOf(Callable<?> work) {
    try {
      work.call();
    } catch (Exception error) {
      return error;
    }
    throw new AssertionError("the work has not failed");
  }

  /**
   * Returns an object whose {@code getConnection} runs {@code connect}. Other methods do nothing.
   */
  private static <T> T stub(Class<T> type, Callable<?> connect) {
    Map<Class<?>, Object> zeros = Map.of(int.class, 0, boolean.class, false);
    return type.cast(
        Proxy.newProxyInstance(
            JavaPrograms.class.getClassLoader(),
            new Class<?>[] {type},
            (proxy, method, arguments) ->
                method.getName().equals("getConnection")
                    ? connect.call()
                    : zeros.get(method.getReturnType())));
  }
}

package brama.kafka;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.time.Duration;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/**
 * The dependency: an HTTP server with a fixed number of workers. It also works on requests whose
 * caller has left, so a long queue is an overload. An order that begins with "poison" gets a 500.
 */
final class Warehouse implements AutoCloseable {
  enum Condition {
    UP,
    REFUSES,
    ANSWERS_503,
    HANGS
  }

  /** The orders whose caller has got a success. */
  final Set<String> shipped = ConcurrentHashMap.newKeySet();

  /** The time of each replica's first success since the last change of the condition. */
  final Map<Integer, Long> resumedAt = new ConcurrentHashMap<>();

  /** The order of each call that gets an answer. */
  final Queue<String> calls = new ConcurrentLinkedQueue<>();

  private final HttpServer server;
  private final ExecutorService workers;
  private final Duration work;

  /** This socket has a port and does not listen. */
  private final Socket refusing = new Socket();

  private volatile Condition condition = Condition.UP;

  Warehouse(int capacity, Duration work) throws IOException {
    this.work = work;
    var anyPort = new InetSocketAddress(InetAddress.getLoopbackAddress(), 0);
    refusing.bind(anyPort);
    workers = Executors.newFixedThreadPool(capacity);
    server = HttpServer.create(anyPort, 200);
    server.createContext("/", exchange -> workers.execute(() -> answer(exchange)));
    server.start();
  }

  String url() {
    boolean refuses = condition == Condition.REFUSES;
    int port = refuses ? refusing.getLocalPort() : server.getAddress().getPort();
    return "http://127.0.0.1:" + port + "/";
  }

  void set(Condition next) {
    resumedAt.clear();
    condition = next;
  }

  void onShipped(String order, int replica) {
    shipped.add(order);
    resumedAt.putIfAbsent(replica, System.nanoTime());
  }

  private void answer(HttpExchange exchange) {
    Condition now = condition;
    if (now == Condition.HANGS) {
      return;
    }
    String order = exchange.getRequestURI().getPath().substring(1);
    boolean poison = order.startsWith("poison");
    calls.add(order);
    try (exchange) {
      Thread.sleep(work.toMillis());
      exchange.sendResponseHeaders(now == Condition.ANSWERS_503 ? 503 : poison ? 500 : 204, -1);
    } catch (IOException | InterruptedException ended) {
      // The caller has left, or the test is over.
    }
  }

  @Override
  public void close() throws IOException {
    server.stop(0);
    workers.shutdownNow();
    refusing.close();
  }
}

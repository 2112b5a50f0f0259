package brama.integration;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/** A TCP proxy to the cluster that can be down or hang. */
final class Link implements AutoCloseable {
  enum Condition {
    UP,
    DOWN,
    HANGS
  }

  private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final Set<Socket> sockets = ConcurrentHashMap.newKeySet();
  private final ByteArrayOutputStream traffic = new ByteArrayOutputStream();
  private volatile Condition condition;

  Link(Condition first) throws IOException {
    condition = first;
    threads.submit(this::accept);
  }

  String endpoint() {
    return "127.0.0.1:" + listener.getLocalPort();
  }

  /** Returns all that has passed, in both directions. */
  String traffic() {
    return traffic.toString(StandardCharsets.UTF_8);
  }

  void set(Condition next) throws IOException {
    condition = next;
    if (next == Condition.DOWN) {
      for (Socket socket : sockets) {
        socket.close();
      }
    }
  }

  @Override
  public void close() throws IOException {
    listener.close();
    set(Condition.DOWN);
    threads.shutdownNow();
  }

  private Void accept() throws IOException {
    while (true) {
      Socket client = listener.accept();
      var node = new Socket(InetAddress.getLoopbackAddress(), Cluster.PORT);
      sockets.add(client);
      sockets.add(node);
      threads.submit(() -> copy(client, node));
      threads.submit(() -> copy(node, client));
    }
  }

  private Void copy(Socket from, Socket to) throws IOException, InterruptedException {
    try (from;
        to) {
      to.setTcpNoDelay(true);
      byte[] buffer = new byte[16_384];
      for (int size; (size = from.getInputStream().read(buffer)) > 0; ) {
        while (condition == Condition.HANGS) {
          Thread.sleep(5);
        }
        if (condition == Condition.DOWN) {
          break;
        }
        traffic.write(buffer, 0, size);
        to.getOutputStream().write(buffer, 0, size);
      }
    }
    return null;
  }
}

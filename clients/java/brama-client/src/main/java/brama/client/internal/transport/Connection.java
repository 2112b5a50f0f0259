package brama.client.internal.transport;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static java.util.Objects.requireNonNull;

import brama.client.ClusterException;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Json;
import brama.client.internal.base.Signal;
import brama.client.internal.base.Throwables;
import brama.client.internal.transport.Nodes.Node;
import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.util.HashMap;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Talks to the nodes, one request or stream at a time, and chooses the next node. One thread uses
 * it, and any can close it. All failures are a {@link ClusterException}.
 */
public final class Connection {
  private static final long MAX_IDLE = 30 * SECOND;

  /** A cold JVM with little CPU time needs seconds for its own part of a handshake. */
  private static final long MAX_HANDSHAKE = 30 * SECOND;

  public volatile Node node;

  /** The number of attempts that have failed in a row. The owner resets it. */
  public volatile int failures;

  /** How long a stream may be silent. */
  public long silence;

  private final Network network;
  private final Signal closing = new Signal();
  private volatile boolean closed;
  private volatile @Nullable TimedSocket socket;

  /** Whether the running request can be repeated on another node. */
  private volatile boolean movable;

  /** Whether the client itself has ended the last request, to move to a node that answers. */
  private volatile boolean moved;

  private @Nullable Http http;
  private Runnable stopWatchdog = () -> {};
  private long expiresAt = NEVER;
  private long usedAt;
  private String token = "";

  public Connection(Network network, Node node) {
    this.network = network;
    this.node = node;
    network.connections.add(this);
  }

  public void use(Node next) {
    if (!next.equals(node)) {
      disconnect();
    }
    node = next;
  }

  /** Chooses the next node, and pauses after each round, but not beyond {@code deadline}. */
  public void failOver(ClusterException error, long deadline) {
    Nodes nodes = network.nodes;
    if (moved) {
      moved = false;
      failures = 0;
      return;
    }
    network.explain(error);
    // If all clients of a busy node left it during an election, they would overload the next.
    boolean stays =
        network.pace.extraTime > 0
            && error.reason().equals("NO_LEADER")
            && node.equals(nodes.streaming);
    use(stays ? node : nodes.after(node));
    int round = stays ? 1 : nodes.all().size();
    int count = failures + 1;
    failures = count;
    long pause =
        count % round == 0
            ? Clock.between(0.5, 1, Math.min(10L << Math.min(count / round, 6), 500) * MILLI)
            : 0;
    if (Set.of(401, 403, 404, 501).contains(error.status()) && !reloadToken()) {
      pause = SECOND;
    }
    pauseUntil(Math.min(Clock.read() + pause, deadline));
  }

  public void pauseUntil(long time) {
    if (!isClosed()) {
      closing.await(time);
    }
  }

  /** Makes one attempt. The body is made when the connection stands, so that it is current. */
  public Json request(String path, Supplier<@Nullable Json> body, long timeout) {
    try {
      Http link = exchange(path, body, timeout);
      Json answer = Json.parse(requireNonNull(link.readUntil(-1)));
      usedAt = Clock.read();
      return answer;
    } catch (IOException | IllegalArgumentException error) {
      throw broken(error, Exceptions.UNKNOWN);
    } finally {
      stopWatchdog.run();
    }
  }

  /** Is {@link #request} for one that can be repeated. It begins at the preferred node. */
  public Json requestAnywhere(String path, Supplier<@Nullable Json> body, long timeout) {
    moved = false;
    movable = true;
    try {
      if (failures == 0) {
        use(network.nodes.preferred);
      }
      return request(path, body, timeout);
    } finally {
      movable = false;
    }
  }

  /** Sends the next attempt to the preferred node, and ends one that waits for another node. */
  public void onMove() {
    if (!node.equals(network.nodes.preferred)) {
      failures = 0;
      if (movable) {
        moved = true;
        shut(socket);
      }
    }
  }

  /** Returns for how long the running request has waited for its node. */
  public long silentFor(long now) {
    TimedSocket raw = socket;
    return raw == null ? 0 : raw.silentFor(now);
  }

  /** Gives the ids and data of server-sent events to {@code reader}. Returns why they ended. */
  public ClusterException stream(
      String path, Supplier<@Nullable Json> body, BiConsumer<String, Json> reader) {
    try {
      Http link = exchange(path, body, network.pace.attemptTimeout());
      var fields = new HashMap<String, String>();
      for (String line = link.readUntil('\n');
          line != null && !isClosed();
          line = link.readUntil('\n')) {
        String[] field = line.split(":", 2);
        if (field.length == 2 && Set.of("id", "event", "data").contains(field[0])) {
          fields.put(field[0], field[1].strip());
        } else if (line.isBlank() && fields.containsKey("data")) {
          if ("problem".equals(fields.get("event"))) {
            return problem(fields.get("data"), 0);
          }
          stopWatchdog.run();
          reader.accept(fields.getOrDefault("id", ""), Json.parse(fields.get("data")));
          fields.clear();
          limit(silence);
        }
      }
      throw new EOFException("the stream has ended");
    } catch (IOException | IllegalArgumentException error) {
      return broken(error, Exceptions.UNKNOWN);
    } catch (ClusterException error) {
      return error;
    } finally {
      disconnect();
    }
  }

  public ClusterException noQuorum() {
    return network.exceptions.cluster(node.endpoint() + ": the node has no quorum", "NO_LEADER");
  }

  /** Fails the running request, and all later ones. */
  public void close() {
    closed = true;
    network.connections.remove(this);
    closing.raise();
    shut(socket);
  }

  public boolean isClosed() {
    return closed || network.status.closed;
  }

  private Http exchange(String path, Supplier<@Nullable Json> body, long timeout)
      throws IOException {
    Http used = reusable();
    Http link = used;
    int status;
    try {
      link = used != null ? used : connect(timeout);
      limit(timeout);
      status = link.send(path, token, body.get());
    } catch (IOException | IllegalArgumentException error) {
      // A node can close an idle connection at any time, which says nothing against it.
      if (used == null && !isClosed() && !moved) {
        network.nodes.note(node, !isSilence(error));
      }
      throw broken(error, link == null ? Exceptions.NOT_CONNECTED : Exceptions.UNKNOWN);
    }
    network.nodes.note(node, false);
    if (status != 200) {
      network.warmUp.end();
      usedAt = Clock.read();
      throw problem(requireNonNull(link.readUntil(-1)), status);
    }
    return link;
  }

  private @Nullable Http reusable() {
    Socket raw = socket;
    long idle = Clock.read() - usedAt;
    if (http == null
        || raw == null
        || raw.isClosed()
        || !http.isReusable()
        || idle > MAX_IDLE
        || (idle > 2 * SECOND && !http.isAlive())) {
      disconnect();
    }
    return http;
  }

  private Http connect(long timeout) throws IOException {
    reloadToken();
    var raw = new TimedSocket(network);
    socket = raw;
    limit(MAX_HANDSHAKE);
    if (isClosed()) {
      throw new IOException("the client is closed");
    } else if (movable && moved) {
      throw new IOException("another node has answered");
    }
    InetAddress address = network.nodes.resolve(node);
    http = new Http(raw, node.endpoint(), address, network.credentials.tls, timeout);
    return http;
  }

  /** Closes the socket after this time, which also ends a write or a handshake. */
  private void limit(long time) {
    Socket raw = socket;
    stopWatchdog.run();
    expiresAt = Clock.read() + time;
    stopWatchdog = network.threads.after(time, () -> shut(raw));
  }

  private void disconnect() {
    stopWatchdog.run();
    shut(socket);
    http = null;
  }

  private static void shut(@Nullable Socket raw) {
    try {
      if (raw != null) {
        raw.close();
      }
    } catch (IOException error) {
      // The socket is closed all the same.
    }
  }

  /** Returns whether the token has changed. */
  private boolean reloadToken() {
    String previous = token;
    try {
      String read = network.credentials.token();
      token = read.isEmpty() ? previous : read;
    } catch (IllegalArgumentException error) {
      network.log.warn("the client keeps its token", String.valueOf(error.getMessage()));
    }
    return !token.equals(previous);
  }

  private boolean isSilence(Exception error) {
    return Throwables.find(error, SocketTimeoutException.class::isInstance) != null
        || (Clock.read() >= expiresAt && !(error instanceof UnknownHostException));
  }

  private ClusterException broken(Exception error, String reason) {
    disconnect();
    boolean silent = isSilence(error);
    String text =
        node.endpoint()
            + ": "
            + (silent ? "no answer in time" : network.settings.redactor.describe(error));
    return network.exceptions.cluster(text, reason, 0, silent ? null : error);
  }

  private ClusterException problem(String text, int status) {
    Json problem;
    try {
      problem = Json.parse(text);
    } catch (IllegalArgumentException notJson) {
      // The errors of proxies are no JSON. Their pages of HTML explain nothing.
      boolean explains = !text.isBlank() && !text.strip().startsWith("<");
      problem =
          Json.of(
              "detail",
              explains
                  ? "HTTP status " + status + ": " + network.settings.redactor.clean(text)
                  : null);
    }
    String message = node.endpoint() + ": " + problem.text("detail", "HTTP status " + status);
    return network.exceptions.cluster(
        message,
        problem.text("reason", ""),
        status != 0 ? status : (int) problem.integer("status", 0),
        null);
  }
}

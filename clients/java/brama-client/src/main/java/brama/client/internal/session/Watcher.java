package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.ClusterException;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Json;
import brama.client.internal.transport.Connection;
import brama.client.internal.transport.Nodes.Node;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Gets views from a stream: "Watch" in protocol.md. */
final class Watcher extends Feed {
  private static final long NO_QUORUM_LIMIT = 500 * MILLI;

  /** A new stream names all circuits again. So a stream lasts at least this long for each. */
  private static final long TIME_PER_CIRCUIT = 2 * MILLI;

  /** Chooses the node of the next stream, and makes the pauses. It sends nothing itself. */
  private final Connection route;

  private volatile @Nullable Watch current;
  private volatile @Nullable Watch opening;

  /** The node that the search has found for the next stream. */
  private final AtomicReference<@Nullable Node> found = new AtomicReference<>();

  private volatile long spread;
  private volatile long keep;

  /** When the next heartbeat is due. */
  private volatile long expectedAt;

  private long extendAt;
  private volatile long returnAt = NEVER;

  Watcher(SessionContext context, Cluster cluster) {
    super(context, cluster);
    route = new Connection(context.network, context.network.nodes.preferred);
  }

  @Override
  public long need(long now) {
    return awaitUntil;
  }

  @Override
  public long freshUntil() {
    return awaitUntil == 0 ? offlineAt : 0;
  }

  @Override
  @Nullable Connection attempt() {
    Watch watch = opening;
    return watch == null ? null : watch.connection;
  }

  @Override
  void moveTo(Node node) {
    super.moveTo(node);
    found.set(node);
    work.raise();
  }

  @Override
  void resume() {
    if (context.stalls.tickedAt < offlineAt) {
      awaitViews(Clock.read());
    }
    // What waits in their sockets is old, and the node can have given them up.
    Stream.of(current, opening).filter(Objects::nonNull).forEach(watch -> watch.connection.close());
    forgetStream();
    work.raise();
  }

  @Override
  void step() {
    long now = context.stalls.now();
    Watch watch = current;
    Node home = context.network.nodes.home;
    Node answering = found.getAndSet(null);
    if (watch == null && answering != null) {
      route.use(answering);
    }
    ClusterException error = watch == null ? open(route.node) : watch.error;
    if (watch != null && watch.isOld()) {
      current = null;
      watch.connection.close();
    } else if (error != null) {
      current = null;
      leave(error, watch == null ? 0 : Clock.between(0.5, 2, spread));
    } else if (watch != null) {
      long extend = watch.version != changes.get() ? extendAt : NEVER;
      long back = spread > 0 && !route.node.equals(home) ? returnAt : NEVER;
      if (now < Math.min(extend, back)) {
        work.await(Math.min(extend, back));
        return;
      }
      // The current stream stays until the new one works.
      returnAt = now + Clock.between(5, 30, SECOND);
      extendAt = now + Clock.between(0.5, 1, SECOND);
      open(now >= back ? home : route.node);
    }
  }

  private void leave(ClusterException error, long delay) {
    long now = Clock.read();
    context.network.explain(error);
    onLost(Math.min(now, expectedAt));
    context.network.nodes.streaming = null;
    if (context.pace.extraTime > 0) {
      context.pace.reconnectAt = now + delay;
    }
    route.pauseUntil(now + delay);
    route.failOver(error, NEVER);
  }

  /** Waits until a new stream has sent all views and is the current one, or returns its error. */
  private @Nullable ClusterException open(Node node) {
    var watch = new Watch(node);
    opening = watch;
    context.threads.start("stream", watch::run);
    while (!watch.complete
        && watch.error == null
        && !context.status.closed
        && node.equals(Objects.requireNonNullElse(found.get(), node))) {
      work.await(NEVER);
    }
    long now = context.stalls.now();
    if (watch.isOld() || !watch.complete) {
      // Neither a standstill nor a faster node says anything against this one.
      ClusterException error = watch.isOld() ? null : watch.error;
      watch.connection.close();
      return error;
    }
    Watch previous = current;
    current = watch;
    if (previous != null) {
      previous.connection.close();
    }
    route.use(node);
    context.network.nodes.streaming = node;
    extendAt = now + Math.max(watch.size * TIME_PER_CIRCUIT, keep);
    returnAt = now + Clock.between(5, 30, SECOND);
    onCurrent(node);
    return null;
  }

  /** One stream, which a thread of its own reads. */
  private final class Watch {
    final long version = changes.get();
    final int size = gates.size();
    final Connection connection;
    volatile boolean complete;
    volatile @Nullable ClusterException error;
    private final long began = context.stalls.now();
    private long leaveAt = NEVER;

    Watch(Node node) {
      connection = new Connection(context.network, node);
    }

    boolean isOld() {
      return began < context.stalls.resumedAt;
    }

    void run() {
      ClusterException end =
          context.exceptions.cluster("the stream has failed", Exceptions.UNKNOWN);
      try {
        end =
            connection.stream(
                "/v1/client/watch", () -> request(true), (id, message) -> read(message));
      } finally {
        connection.close();
        error = end;
        work.raise();
      }
    }

    private void read(Json message) {
      long now = context.stalls.now();
      if (isOld()) {
        throw context.exceptions.cluster("the stream is old", Exceptions.UNKNOWN);
      } else if (!message.is("has_quorum")) {
        cluster.applyModesWithoutQuorum(message);
        leaveAt = Math.min(leaveAt, now + NO_QUORUM_LIMIT + context.pace.extraTime);
        // Only a new stream would send these views again.
        if (now >= leaveAt || !complete || !message.list("views").isEmpty()) {
          throw connection.noQuorum();
        }
        connection.silence = leaveAt - now;
        return;
      }
      long heartbeat = Clock.millis(message.object("pace"), "heartbeat_ms", 0);
      heartbeat = heartbeat > 0 ? Math.min(heartbeat, 10 * SECOND) : SECOND;
      leaveAt = NEVER;
      spread = Clock.millis(message.object("pace"), "spread_ms", 0);
      keep = Clock.millis(message.object("pace"), "keep_ms", 0);
      expectedAt = now + heartbeat;
      connection.silence = 2 * heartbeat + spread;
      cluster.apply(message, true);
      if (complete) {
        route.failures = 0;
      }
      // With a new `spread`, it can be time to return to the first endpoint.
      if ((!complete && !message.is("more")) || (complete && now >= returnAt && spread > 0)) {
        complete = true;
        work.raise();
      }
    }
  }
}

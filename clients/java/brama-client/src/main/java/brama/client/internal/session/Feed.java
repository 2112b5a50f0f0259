package brama.client.internal.session;

import static brama.client.internal.base.Clock.NEVER;
import static java.util.Objects.requireNonNullElse;

import brama.client.internal.admission.Gate;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Signal;
import brama.client.internal.transport.Connection;
import brama.client.internal.transport.Nodes;
import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/**
 * Keeps the views of up to {@link #MAX_CIRCUITS} circuits up to date, and tracks when they count as
 * offline. {@link Watcher} gets the views from a stream, and {@link Poller} by requests.
 */
abstract class Feed implements Gates.Source {
  static final int MAX_CIRCUITS = 1000;

  final SessionContext context;
  final Cluster cluster;
  final Set<Gate> gates = ConcurrentHashMap.newKeySet();

  /** Counts the gates that have come and gone. */
  final AtomicLong changes = new AtomicLong();

  final Signal work = new Signal();
  final NodeSearch search;

  /** When the circuits begin to decide offline. It is {@code NEVER} while a node answers. */
  volatile long offlineAt;

  /** Until this time, calls wait for current views. */
  volatile long awaitUntil;

  private final AtomicBoolean offline = new AtomicBoolean();

  Feed(SessionContext context, Cluster cluster) {
    this.context = context;
    this.cluster = cluster;
    search = new NodeSearch(context, this);
    offlineAt = Clock.read() + context.settings.unreachableAfter;
  }

  @Override
  public final long offlineAt() {
    return offlineAt;
  }

  @Override
  public final long awaitUntil() {
    return awaitUntil;
  }

  @Override
  public final void searchNodes(long wait) {
    search.need(wait);
  }

  /** Runs one round of the feed's task. */
  abstract void step();

  /** Follows a standstill of the process. The gates are refreshed afterwards. */
  abstract void resume();

  /** Returns the connection of the latest attempt to get views. */
  abstract @Nullable Connection attempt();

  /**
   * Moves the attempts that wait for another node to this one, which has answered with a quorum.
   */
  void moveTo(Nodes.Node node) {
    context.network.nodes.preferred = node;
    context.network.connections.forEach(Connection::onMove);
  }

  /** Returns whether a call would wait for a view. */
  final boolean lacksViews(long now) {
    return now < awaitUntil || gates.stream().anyMatch(gate -> gate.view.isMissing());
  }

  /** Reads all views from one node, and returns whether that has a quorum. */
  final boolean inquire(Connection connection) {
    return cluster.inquire(connection, () -> request(false));
  }

  /** Returns a request for all views, which registers nothing. */
  final Json request(boolean withTags) {
    var wanted =
        gates.stream()
            .limit(MAX_CIRCUITS)
            .map(
                gate -> gate.get(() -> gate.registration.wanted(withTags && gate.streamed, false)));
    return cluster.envelope(context.pace.attemptTimeout()).put("circuits", wanted.toList());
  }

  @Override
  public final void add(Gate gate) {
    gates.add(gate);
    changes.incrementAndGet();
    search.wake();
    work.raise();
  }

  @Override
  public final void remove(Gate gate) {
    gates.remove(gate);
    changes.incrementAndGet();
    work.raise();
  }

  /** Notices that the feed has gone offline. */
  final void tick(long now) {
    if (now >= offlineAt && !offline.getAndSet(true)) {
      String choice = Json.nameOf(context.settings.onUnreachable);
      context.log.warn(
          "deciding without the cluster (" + choice + ")",
          requireNonNullElse(context.status.lastError, "no answer"));
      gates.forEach(Gate::refresh);
    }
  }

  /** Gives the cluster its full time to answer, because it is not at fault for the old views. */
  final void awaitViews(long now) {
    awaitUntil = now + context.settings.acquireTimeout;
    offlineAt = now + context.settings.unreachableAfter;
  }

  final void onCurrent(Nodes.Node node) {
    if (offline.getAndSet(false)) {
      context.log.write(Level.INFO, "the cluster decides again, through " + node.endpoint());
    }
    context.network.nodes.preferred = node;
    awaitUntil = 0;
    if (offlineAt != NEVER) {
      search.end();
      offlineAt = NEVER;
      context.noQuorumAt = -NEVER;
      context.network.connections.forEach(Connection::onMove);
      // The gates must leave their offline breakers, and an unchanged view does not come again.
      gates.forEach(Gate::refresh);
    }
  }

  /** Notes the loss of the node. {@code since} is when it was last expected to answer. */
  final void onLost(long since) {
    if (offlineAt == NEVER) {
      offlineAt = since + context.settings.unreachableAfter + context.pace.extraTime;
      forgetStream();
      search.wake();
    }
  }

  final void forgetStream() {
    gates.forEach(gate -> gate.change(() -> gate.streamed = false));
  }
}

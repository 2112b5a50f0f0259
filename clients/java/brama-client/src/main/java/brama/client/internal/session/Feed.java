package brama.client.internal.session;

import static brama.client.internal.base.Clock.NEVER;
import static java.util.Objects.requireNonNullElse;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.ViewSource;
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

/** Keeps the views of up to {@link #MAX_CIRCUITS} circuits current, and knows when it does not. */
abstract class Feed implements ViewSource {
  static final int MAX_CIRCUITS = 1000;

  final ClientRuntime runtime;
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

  Feed(ClientRuntime runtime) {
    this.runtime = runtime;
    search = new NodeSearch(runtime, this);
    offlineAt = Clock.read() + runtime.settings.unreachableAfter;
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
    runtime.network.nodes.preferred = node;
    runtime.network.connections.forEach(Connection::onMove);
  }

  /** Returns whether a call would wait for a view. */
  final boolean lacksViews(long now) {
    return now < awaitUntil || gates.stream().anyMatch(gate -> gate.view.isMissing());
  }

  /** Returns a request for all views, which registers nothing. */
  final Json request(boolean withTags) {
    var wanted =
        gates.stream()
            .limit(MAX_CIRCUITS)
            .map(
                gate -> gate.get(() -> gate.registration.wanted(withTags && gate.streamed, false)));
    return runtime.cluster.envelope(runtime.pace.attemptTimeout()).put("circuits", wanted.toList());
  }

  final void add(Gate gate) {
    gates.add(gate);
    changes.incrementAndGet();
    search.wake();
    work.raise();
  }

  final void remove(Gate gate) {
    gates.remove(gate);
    changes.incrementAndGet();
    work.raise();
  }

  /** Notices that the feed has gone offline. */
  final void tick(long now) {
    if (now >= offlineAt && !offline.getAndSet(true)) {
      String choice = Json.nameOf(runtime.settings.onUnreachable);
      runtime.log.warn(
          "deciding without the cluster (" + choice + ")",
          requireNonNullElse(runtime.status.lastError, "no answer"));
      gates.forEach(Gate::refresh);
    }
  }

  /** Gives the cluster its full time to answer, because it is not at fault for the old views. */
  final void awaitViews(long now) {
    awaitUntil = now + runtime.settings.acquireTimeout;
    offlineAt = now + runtime.settings.unreachableAfter;
  }

  final void onCurrent(Nodes.Node node) {
    if (offline.getAndSet(false)) {
      runtime.log.write(Level.INFO, "the cluster decides again, through " + node.endpoint());
    }
    runtime.network.nodes.preferred = node;
    awaitUntil = 0;
    if (offlineAt != NEVER) {
      search.end();
      offlineAt = NEVER;
      runtime.gateContext.noQuorumAt = -NEVER;
      runtime.network.connections.forEach(Connection::onMove);
      // A view whose tag is unchanged does not come again.
      gates.forEach(gate -> gate.change(gate.offlineCalls::onOnline));
    }
  }

  /** Notes the loss of the node. {@code since} is when it was last expected to answer. */
  final void onLost(long since) {
    if (offlineAt == NEVER) {
      offlineAt = since + runtime.settings.unreachableAfter + runtime.pace.extraTime;
      forgetStream();
      search.wake();
    }
  }

  final void forgetStream() {
    gates.forEach(gate -> gate.change(() -> gate.streamed = false));
  }
}

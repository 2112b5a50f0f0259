package brama.client;

import static brama.client.Clock.NEVER;
import static java.util.Objects.requireNonNullElse;

import java.lang.System.Logger.Level;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;

/** Keeps the views of up to {@link #MAX_CIRCUITS} circuits current, and knows when it does not. */
abstract class Feed {
  static final int MAX_CIRCUITS = 1000;

  final Context context;
  final Set<Gate> gates = ConcurrentHashMap.newKeySet();

  /** Counts the gates that have come and gone. */
  final AtomicLong changes = new AtomicLong();

  final Signal work = new Signal();

  /** When the circuits begin to decide offline. Never while a node answers. */
  volatile long offlineAt;

  /** Until this time, calls wait for current views. */
  volatile long awaitUntil;

  private final AtomicBoolean offline = new AtomicBoolean();

  Feed(Context context) {
    this.context = context;
    offlineAt = Clock.read() + context.settings.unreachableAfter;
  }

  /** Runs one round of the feed's task. */
  abstract void step();

  /** A call needs a view. Returns until when it waits for a more current one. Takes no lock. */
  abstract long need(long now);

  /** Returns until when calls need not ask {@link #need}. */
  abstract long freshUntil();

  /** The process has stood still. The gates are refreshed afterwards. */
  abstract void resume();

  final void add(Gate gate) {
    gates.add(gate);
    changes.incrementAndGet();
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
      String choice = Json.nameOf(context.settings.onUnreachable);
      context.log.warn(
          "deciding without the cluster (" + choice + ")",
          requireNonNullElse(context.lastError, "no answer"));
      gates.forEach(Gate::refresh);
    }
  }

  /** The views are old, which is not the fault of the cluster. It gets its full time to answer. */
  final void awaitViews(long now) {
    awaitUntil = now + context.settings.acquireTimeout;
    offlineAt = now + context.settings.unreachableAfter;
  }

  final void onCurrent(Nodes.Node node) {
    if (offline.getAndSet(false)) {
      context.log.write(Level.INFO, "the cluster decides again, through " + node.endpoint());
    }
    context.nodes.preferred = node;
    awaitUntil = 0;
    if (offlineAt != NEVER) {
      offlineAt = NEVER;
      gates.forEach(Gate::refresh);
    }
  }

  /** {@code since} is when the node was last expected to answer. */
  final void onLost(long since) {
    if (offlineAt == NEVER) {
      offlineAt = since + context.settings.unreachableAfter + context.patience;
      forgetStream();
    }
  }

  final void forgetStream() {
    gates.forEach(gate -> gate.change(() -> gate.streamed = false));
  }
}

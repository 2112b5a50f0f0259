package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.ClusterException;
import brama.client.internal.admission.Gate;
import brama.client.internal.base.Clock;
import brama.client.internal.transport.Connection;
import brama.client.internal.transport.Nodes.Node;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/**
 * Asks other nodes for views while a feed's own node is silent or has no quorum. It finds a node
 * with a quorum, or at least the last known modes. Its steps run on the client's timer.
 */
final class NodeSearch {
  // A node is silent after a third of a call's wait, within these limits.
  private static final long SHORTEST_SILENCE = 25 * MILLI;
  private static final long LONGEST_SILENCE = 250 * MILLI;

  /** Without a quorum, each node is asked again after this time. */
  private static final long INTERVAL = SECOND;

  /** New circuits cause the next request sooner: after this time for each circuit of the feed. */
  private static final long GAP_PER_CIRCUIT = MILLI / 2;

  /** The requests to one node. */
  private static final class Inquiry {
    final Connection connection;
    long askedAt = -NEVER;

    /** The {@link Feed#changes} of the last request. */
    long version = -1;

    volatile boolean running;
    volatile boolean hasQuorum;

    Inquiry(Connection connection) {
      this.connection = connection;
    }
  }

  private final SessionContext context;
  private final Feed feed;

  /**
   * The time after which a node counts as silent. It is {@code NEVER} until a call needs a view.
   */
  private final AtomicLong silenceLimit = new AtomicLong(NEVER);

  private final AtomicBoolean woken = new AtomicBoolean();
  private final AtomicBoolean ended = new AtomicBoolean();

  // Only the timer uses these fields.
  private final Map<Node, Inquiry> inquiries = new HashMap<>();
  private boolean hasWinner;
  private @Nullable Runnable cancelAlarm;

  NodeSearch(SessionContext context, Feed feed) {
    this.context = context;
    this.feed = feed;
  }

  /**
   * Notes that a call waits so long for a view, or 0 if it cannot wait. Takes no lock of a gate.
   */
  void need(long wait) {
    long silence = wait > 0 ? Math.max(wait / 3, SHORTEST_SILENCE) : NEVER;
    silenceLimit.accumulateAndGet(Math.min(silence, LONGEST_SILENCE), Math::min);
    wake();
  }

  /** Ends the search, because the feed has current views. */
  void end() {
    silenceLimit.set(NEVER);
    ended.set(true);
    wake();
  }

  void wake() {
    if (!woken.getAndSet(true)) {
      context.threads.after(0, this::step);
    }
  }

  private void step() {
    woken.set(false);
    if (cancelAlarm != null) {
      cancelAlarm.run();
    }
    if (ended.getAndSet(false)) {
      inquiries.values().forEach(inquiry -> inquiry.connection.close());
      inquiries.clear();
      hasWinner = false;
    }
    long next =
        context.status.closed || feed.offlineAt == NEVER ? NEVER : ask(context.stalls.now());
    cancelAlarm = next < NEVER ? context.threads.after(next - Clock.read(), this::step) : null;
  }

  /** Begins the requests that are due, and returns when the next one is. */
  private long ask(long now) {
    for (Inquiry inquiry : inquiries.values()) {
      if (inquiry.hasQuorum && !hasWinner) {
        hasWinner = true;
        feed.moveTo(inquiry.connection.node);
      }
    }
    long silence = silenceLimit.get();
    boolean isNeeded = silence < NEVER && feed.lacksViews(now);
    if (context.lacksQuorum(now)) {
      // An election must not make a whole fleet ask all nodes.
      return isNeeded || now >= feed.offlineAt ? askAll(now) : feed.offlineAt;
    }
    return isNeeded && !hasWinner ? askInTurn(silence, now) : NEVER;
  }

  /** Asks each node once, as soon as the one before it is silent or has failed. */
  private long askInTurn(long silence, long now) {
    Connection last = feed.attempt();
    if (last == null) {
      return now + silence;
    }
    List<Node> nodes = context.network.nodes.all();
    int inUse = nodes.indexOf(last.node);
    for (int i = 1; i < nodes.size(); i++) {
      long left = silence - last.silentFor(now);
      if (left > 0) {
        return now + left;
      }
      Inquiry inquiry = inquiryOf(nodes.get((inUse + i) % nodes.size()));
      askIfDue(inquiry, NEVER, now);
      last = inquiry.running || inquiry.hasQuorum ? inquiry.connection : last;
    }
    return NEVER;
  }

  /** Keeps asking all nodes. The gates obey their modes when none of them has a quorum. */
  private long askAll(long now) {
    List<Gate> gates = List.copyOf(feed.gates);
    long next = NEVER;
    boolean inVain = true;
    for (Node node : context.network.nodes.all()) {
      Inquiry inquiry = inquiryOf(node);
      next = Math.min(next, askIfDue(inquiry, INTERVAL + context.pace.extraTime, now));
      inVain &= !inquiry.running && !inquiry.hasQuorum && inquiry.version == feed.changes.get();
    }
    if (inVain) {
      gates.forEach(Gate::onNoQuorum);
    }
    return next;
  }

  private Inquiry inquiryOf(Node node) {
    return inquiries.computeIfAbsent(
        node, any -> new Inquiry(new Connection(context.network, node)));
  }

  /** Returns when the next request to the node is due. */
  private long askIfDue(Inquiry inquiry, long interval, long now) {
    long version = feed.changes.get();
    long gap = SHORTEST_SILENCE + feed.gates.size() * GAP_PER_CIRCUIT;
    long dueAt = inquiry.askedAt + (inquiry.version == version ? interval : gap);
    if (inquiry.running) {
      return NEVER;
    } else if (now < dueAt) {
      return dueAt;
    }
    inquiry.running = true;
    inquiry.askedAt = now;
    inquiry.version = version;
    context.threads.start("search", () -> send(inquiry));
    return NEVER;
  }

  private void send(Inquiry inquiry) {
    try {
      inquiry.hasQuorum = feed.inquire(inquiry.connection);
    } catch (ClusterException error) {
      inquiry.hasQuorum = false; // The feed's own attempts explain the trouble.
    } finally {
      inquiry.running = false;
      wake();
    }
  }
}

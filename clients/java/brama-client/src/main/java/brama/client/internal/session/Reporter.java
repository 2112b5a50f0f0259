package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import brama.client.ClusterException;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.items.FactCounts;
import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Signal;
import brama.client.internal.transport.Connection;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/**
 * Sends the outcomes of all circuits to the cluster, from one background thread.
 *
 * <p>All circuits get a <em>regular</em> report about once per second. A gate can ask for an
 * <em>early</em> one in between, and {@link #flush} sends everything at once. An early report is
 * <em>deferrable</em> if it cannot change a decision soon, so that a busy node may delay it.
 *
 * <p>One batch is in flight at a time. It has a sequence number and is retried until it gets a
 * response, so the cluster counts it exactly once. See "When to report" and "Sessions" in
 * protocol.md.
 */
public final class Reporter {
  // Early reports are rate limited: a burst of this many, and then one per gap.
  private static final int EARLY_BURST = 8;
  private static final long EARLY_GAP = 15 * MILLI;

  /** After this time, the cluster may have forgotten the session and count a retry twice. */
  private static final long RETRY_TIMEOUT = 8 * 60 * SECOND;

  // A batch at these size limits can still take all items of one more circuit.
  private static final int BATCH_ITEMS = 800;
  private static final int BATCH_CHARACTERS = 150_000;

  /**
   * The reports that are sent together, in as many batches as they need.
   *
   * @param gates for each gate, whether its report is a regular one
   * @param flushes the flushes that are complete after this round
   */
  private record Round(Map<Gate, Boolean> gates, boolean deferrable, long flushes) {}

  private final SessionContext context;
  private final Cluster cluster;
  private final Gates allGates;
  private final Connection connection;
  private final Signal work = new Signal();
  private final AtomicLong outcomesInFlight = new AtomicLong();

  /** The number of the next batch. Only the reporter's thread uses it. */
  private long sequence = 1;

  // This object's monitor guards the fields below. Gates call in while they hold their own lock, so
  // a synchronized method must not take the lock of a gate.

  /** The gates whose report is due, and for each whether that report is a regular one. */
  private Map<Gate, Boolean> due = new LinkedHashMap<>();

  private boolean allDueAreDeferrable = true;
  private long nextRegularAt;
  private long nextEarlyAt;
  private long flushesRequested;
  private long flushesCompleted;

  Reporter(SessionContext context, Cluster cluster, Gates allGates) {
    this.context = context;
    this.cluster = cluster;
    this.allGates = allGates;
    connection = new Connection(context.network, context.network.nodes.home);
    nextRegularAt = Clock.read() + Clock.between(0, 1, context.settings.reportInterval);
  }

  /** Schedules an early report. A {@code regular} one also counts for failure rates. */
  public synchronized void flushEarly(Gate gate, boolean deferrable, boolean regular) {
    // Only the first request and the first urgent one change when the thread must wake.
    if (due.isEmpty() || (allDueAreDeferrable && !deferrable)) {
      work.raise();
    }
    due.merge(gate, regular, Boolean::logicalOr);
    allDueAreDeferrable &= deferrable;
  }

  /** Makes the next regular report due within this time. */
  synchronized void reportWithin(long interval) {
    if (Clock.read() + interval < nextRegularAt) {
      nextRegularAt = Clock.read() + Clock.between(0, 1, interval);
      work.raise();
    }
  }

  /**
   * Sends all outcomes, and returns whether the cluster has accepted them by the deadline. Unless
   * {@code untilDeadline} is set, it gives up as soon as a new attempt has failed on every node.
   */
  public synchronized boolean flush(long deadline, boolean untilDeadline) {
    long dropped = context.status.dropped.get();
    long began = Clock.read();
    long thisFlush = ++flushesRequested;
    work.raise();
    try {
      while (flushesCompleted < thisFlush
          && Clock.read() < deadline
          && !context.status.closed
          && (untilDeadline || !isStuckSince(began))) {
        NANOSECONDS.timedWait(this, deadline - Clock.read());
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      return false;
    }
    return flushesCompleted >= thisFlush && dropped == context.status.dropped.get();
  }

  private boolean isStuckSince(long time) {
    return outcomesInFlight.get() != 0 && context.network.nodes.allFailedSince(time);
  }

  /** Lets each waiting {@link #flush} check whether it should give up. */
  synchronized void wakeFlushes() {
    notifyAll();
  }

  void wake() {
    work.raise();
    wakeFlushes();
  }

  /** Discards all unreported outcomes, and returns their number. */
  long giveUp() {
    long count = outcomesInFlight.getAndSet(0);
    return count + allGates.values().stream().mapToLong(this::forget).sum();
  }

  /** Discards the waiting outcomes of one gate, and returns their number. */
  long forget(Gate gate) {
    synchronized (this) {
      due.remove(gate);
    }
    long count = 0;
    List<Taken> taken;
    do {
      taken = gate.get(() -> gate.buffer.take(true, Clock.read()));
      count += taken.stream().mapToLong(Taken::size).sum();
    } while (!taken.isEmpty());
    return count;
  }

  /** Sends the reports that are due, or waits until some can be. The thread repeats this. */
  void step() {
    Round round = beginRound(Clock.read());
    if (round == null) {
      work.await(nextRoundAt(Clock.read()));
      return;
    }
    var gates = round.gates.entrySet().iterator();
    while (gates.hasNext() && !context.status.closed) {
      String clusterId = context.clusterId;
      Map<Gate, List<Taken>> batch = takeBatch(gates);
      if (!batch.isEmpty()) {
        deliver(batch, clusterId, round.deferrable);
        batch.keySet().forEach(gate -> gate.change(gate::onReported));
      }
    }
    endRound(round);
  }

  private synchronized long nextRoundAt(long now) {
    if (isFlushing()) {
      return now;
    } else if (isDeferred(now)) {
      return context.pace.reconnectAt;
    }
    return Math.min(nextRegularAt, due.isEmpty() ? NEVER : nextEarlyAt);
  }

  /** Removes and returns the reports that are due, or returns null if it is too early. */
  private synchronized @Nullable Round beginRound(long now) {
    if (now < nextRoundAt(now)) {
      return null;
    }
    if (isFlushing() || now >= nextRegularAt) {
      long interval = context.reportInterval();
      for (Gate gate : allGates.values()) {
        due.put(gate, true);
        interval = Math.min(interval, gate.report.every());
      }
      nextRegularAt = now + Clock.between(0.75, 1, interval);
    } else {
      nextEarlyAt = Math.max(nextEarlyAt, now - (EARLY_BURST - 1) * EARLY_GAP) + EARLY_GAP;
    }
    var round = new Round(due, allDueAreDeferrable && !isFlushing(), flushesRequested);
    due = new LinkedHashMap<>();
    allDueAreDeferrable = true;
    return round;
  }

  private synchronized void endRound(Round round) {
    if (!context.status.closed) {
      flushesCompleted = round.flushes;
    }
    notifyAll();
  }

  private synchronized boolean isFlushing() {
    return flushesRequested > flushesCompleted;
  }

  /**
   * After a busy node is lost, its clients reconnect at different times so that they do not
   * overload the next one. Reports wait for that time too, until one of them is urgent.
   */
  private synchronized boolean isDeferred(long now) {
    return now < context.pace.reconnectAt && allDueAreDeferrable && !isFlushing();
  }

  /** Takes the outcomes of as many circuits as fit into one request. */
  private Map<Gate, List<Taken>> takeBatch(Iterator<Map.Entry<Gate, Boolean>> gates) {
    var batch = new LinkedHashMap<Gate, List<Taken>>();
    long now = context.stalls.now();
    int items = 0;
    int characters = 0;
    while (gates.hasNext() && items < BATCH_ITEMS && characters < BATCH_CHARACTERS) {
      var next = gates.next();
      Gate gate = next.getKey();
      List<Taken> taken = gate.get(() -> gate.buffer.take(next.getValue(), now));
      if (!taken.isEmpty()) {
        batch.put(gate, taken);
        items += taken.size();
        characters += Json.write(gate.get(() -> gate.registration.wanted(true, true))).length();
      }
      FactCounts.trim(taken);
      for (Taken each : taken) {
        characters += Json.weigh(each.item().put("name", Json.of(gate.name)));
        outcomesInFlight.addAndGet(each.size());
      }
    }
    return batch;
  }

  /** Sends a batch until the cluster accepts or refuses it, or a retry is no longer safe. */
  private void deliver(Map<Gate, List<Taken>> batch, String clusterId, boolean deferrable) {
    List<Taken> all = batch.values().stream().flatMap(List::stream).toList();
    Consumer<Json> fields =
        request -> {
          markStaleItems(batch);
          request.put("cluster_id", clusterId).put("can_wait", deferrable);
          request.put("session", Json.of("id", context.sessions.get(0), "sequence", sequence));
          request.put("items", all.stream().map(Taken::item).toList());
        };
    if (context.sessions.isEmpty()) {
      beginSession();
    }
    // This stays NEVER for as long as no attempt can have been applied.
    long giveUpAt = NEVER;
    while (!context.status.closed) {
      long sentAt = Clock.read();
      try {
        onAccepted(all, cluster.sync(connection, batch.keySet(), true, fields, NEVER));
        return;
      } catch (ClusterException error) {
        giveUpAt = error.maybeApplied() ? Math.min(giveUpAt, sentAt + RETRY_TIMEOUT) : giveUpAt;
        if (error.reason().equals("SESSION_EXPIRED") && giveUpAt == NEVER && sequence > 1) {
          beginSession();
          continue;
        } else if (error.isTemporary()) {
          awaitRetry(error, deferrable, giveUpAt);
        }
        if (!error.isTemporary() || Clock.read() >= giveUpAt) {
          context.network.explain(error);
          context.status.drop(outcomesInFlight.getAndSet(0), String.valueOf(error.getMessage()));
          beginSession();
          return;
        }
      }
    }
  }

  /** The cluster can accept a batch and still refuse single items, which are then dropped. */
  private void onAccepted(List<Taken> items, Json response) {
    List<Json> results = response.objects("results");
    sequence++;
    outcomesInFlight.set(0);
    for (int i = 0; i < results.size(); i++) {
      Json result = results.get(i);
      if (result.has("error")) {
        context.status.drop(items.get(i).size(), result.object("error").text("message", ""));
      }
    }
  }

  private void awaitRetry(ClusterException error, boolean deferrable, long giveUpAt) {
    wakeFlushes();
    connection.failOver(error, giveUpAt);
    while (deferrable && isDeferred(Clock.read()) && !context.status.closed) {
      work.await(context.pace.reconnectAt);
    }
  }

  /**
   * Gives generation 0 to items that have waited too long to open a circuit. A node ignores the
   * content of a repeated batch, so the changed batch still counts once.
   */
  private void markStaleItems(Map<Gate, List<Taken>> batch) {
    long now = context.stalls.now();
    batch.forEach(
        (gate, items) -> {
          long before = gate.get(() -> gate.buffer.oldBefore(now));
          for (Taken taken : items) {
            if (taken.began() < before && !taken.item().has("permit_id")) {
              taken.item().put("generation", 0);
            }
          }
        });
  }

  /** Keeps the previous id too, because a suspension can still name the client by it. */
  private void beginSession() {
    String id = ThisProcess.randomId();
    context.sessions =
        context.sessions.isEmpty() ? List.of(id) : List.of(id, context.sessions.get(0));
    sequence = 1;
  }
}

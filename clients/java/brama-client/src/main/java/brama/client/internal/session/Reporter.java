package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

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
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;

/** Reports outcomes exactly once: "When to report" and "Sessions" in protocol.md. */
public final class Reporter {
  private static final int BURST = 8;
  private static final long GAP = 15 * MILLI;
  private static final long RETRY_LIMIT = 8 * 60 * SECOND;

  // These limits leave room for all items of one more circuit in a request.
  private static final int BATCH_ITEMS = 800;
  private static final int BATCH_CHARACTERS = 150_000;

  private final SessionContext context;
  private final Cluster cluster;
  private final Gates allGates;
  private final Connection connection;
  private final Signal work = new Signal();

  /** The outcomes of the batch in flight. */
  private final AtomicLong sending = new AtomicLong();

  private long sequence = 1;
  private long earlyAt;

  /** Guards the fields below. Its holder takes no lock of a gate. */
  private final ReentrantLock lock = new ReentrantLock();

  private final Condition progress = lock.newCondition();

  /** The gates whose report is due, and for each whether that report is a regular one. */
  private Map<Gate, Boolean> due = new LinkedHashMap<>();

  private boolean canWait = true;
  private long regularAt;
  private long flushes;
  private long flushed;

  Reporter(SessionContext context, Cluster cluster, Gates allGates) {
    this.context = context;
    this.cluster = cluster;
    this.allGates = allGates;
    connection = new Connection(context.network(), context.network().nodes.home);
    regularAt = Clock.read() + Clock.between(0, 1, context.settings().reportInterval);
  }

  public void flushEarly(Gate gate, boolean mayWait, boolean regular) {
    locked(
        () -> {
          if (due.isEmpty() || (canWait && !mayWait)) {
            work.raise();
          }
          due.merge(gate, regular, Boolean::logicalOr);
          canWait &= mayWait;
        });
  }

  void reportWithin(long limit) {
    locked(
        () -> {
          if (Clock.read() + limit < regularAt) {
            regularAt = Clock.read() + Clock.between(0, 1, limit);
            work.raise();
          }
        });
  }

  /**
   * Returns whether the cluster has taken all outcomes in time. Unless {@code untilDeadline}, it
   * gives up when each node has refused another attempt.
   */
  public boolean flush(long deadline, boolean untilDeadline) {
    long dropped = context.status().dropped.get();
    long began = Clock.read();
    lock.lock();
    try {
      long wanted = ++flushes;
      work.raise();
      long left = deadline - began;
      while (flushed < wanted
          && left > 0
          && !context.status().closed
          && (untilDeadline
              || sending.get() == 0
              || !context.network().nodes.allFailedSince(began))) {
        left = progress.awaitNanos(left);
      }
      return flushed >= wanted && dropped == context.status().dropped.get();
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      return false;
    } finally {
      lock.unlock();
    }
  }

  void wakeFlushes() {
    locked(progress::signalAll);
  }

  void wake() {
    work.raise();
    wakeFlushes();
  }

  /** Removes all outcomes that wait, and returns their number. */
  long giveUp() {
    long count = sending.getAndSet(0);
    return count + allGates.values().stream().mapToLong(this::forget).sum();
  }

  /** Is {@link #giveUp} for one gate. */
  long forget(Gate gate) {
    locked(() -> due.remove(gate));
    long count = 0;
    List<Taken> taken;
    do {
      taken = gate.get(() -> gate.recorder.take(true, Clock.read()));
      count += taken.stream().mapToLong(Taken::size).sum();
    } while (!taken.isEmpty());
    return count;
  }

  void step() {
    Map<Gate, Boolean> round = Map.of();
    long until;
    long wanted;
    boolean mayWait;
    lock.lock();
    try {
      until = schedule(Clock.read());
      wanted = flushes;
      mayWait = canWait && flushes == flushed;
      if (until == 0) {
        round = due;
        due = new LinkedHashMap<>();
        canWait = true;
      }
    } finally {
      lock.unlock();
    }
    if (until != 0) {
      work.await(until);
      return;
    }
    for (var gates = round.entrySet().iterator(); gates.hasNext() && !context.status().closed; ) {
      String clusterId = context.gateContext().clusterId;
      Map<Gate, List<Taken>> batch = take(gates);
      if (!batch.isEmpty()) {
        deliver(batch, clusterId, mayWait);
        batch.keySet().forEach(gate -> gate.change(gate::onReported));
      }
    }
    locked(
        () -> {
          flushed = context.status().closed ? flushed : wanted;
          progress.signalAll();
        });
  }

  /** Returns when there is work, or 0 if {@link #due} is to be sent now. */
  private long schedule(long now) {
    boolean flushing = flushes > flushed;
    if (canWait && !flushing && now < context.pace().reconnectAt) {
      return context.pace().reconnectAt;
    } else if (flushing || now >= regularAt) {
      long interval = context.gateContext().reportInterval();
      for (Gate gate : allGates.values()) {
        due.put(gate, true);
        interval = Math.min(interval, gate.report.every());
      }
      regularAt = now + Clock.between(0.75, 1, interval);
      return 0;
    } else if (!due.isEmpty() && now >= earlyAt) {
      earlyAt = Math.max(earlyAt, now - (BURST - 1) * GAP) + GAP;
      return 0;
    }
    return Math.min(regularAt, due.isEmpty() ? NEVER : earlyAt);
  }

  /** Takes the outcomes of as many circuits as fit into a request. */
  private Map<Gate, List<Taken>> take(Iterator<Map.Entry<Gate, Boolean>> gates) {
    var batch = new LinkedHashMap<Gate, List<Taken>>();
    long now = context.stalls().now();
    for (int items = 0, size = 0;
        gates.hasNext() && items < BATCH_ITEMS && size < BATCH_CHARACTERS; ) {
      var next = gates.next();
      Gate gate = next.getKey();
      List<Taken> taken = gate.get(() -> gate.recorder.take(next.getValue(), now));
      if (!taken.isEmpty()) {
        batch.put(gate, taken);
        items += taken.size();
        size += Json.write(gate.get(() -> gate.registration.wanted(true, true))).length();
      }
      FactCounts.trim(taken);
      for (Taken each : taken) {
        size += Json.weigh(each.item().put("name", Json.of(gate.name)));
        sending.addAndGet(each.size());
      }
    }
    return batch;
  }

  private void deliver(Map<Gate, List<Taken>> batch, String clusterId, boolean mayWait) {
    List<Taken> all = batch.values().stream().flatMap(List::stream).toList();
    Consumer<Json> fields =
        request -> {
          age(batch);
          request.put("cluster_id", clusterId).put("can_wait", mayWait);
          request.put(
              "session",
              Json.of("id", context.gateContext().sessions.get(0), "sequence", sequence));
          request.put("items", all.stream().map(Taken::item).toList());
        };
    if (context.gateContext().sessions.isEmpty()) {
      beginSession();
    }
    for (long giveUpAt = NEVER; !context.status().closed; ) {
      long sentAt = Clock.read();
      try {
        Json response = cluster.sync(connection, batch.keySet(), true, fields, NEVER);
        List<Json> results = response.objects("results");
        sequence++;
        sending.set(0);
        for (int i = 0; i < results.size(); i++) {
          if (results.get(i).has("error")) {
            context
                .status()
                .drop(all.get(i).size(), results.get(i).object("error").text("message", ""));
          }
        }
        return;
      } catch (ClusterException error) {
        giveUpAt = error.maybeApplied() ? Math.min(giveUpAt, sentAt + RETRY_LIMIT) : giveUpAt;
        if (error.reason().equals("SESSION_EXPIRED") && giveUpAt == NEVER && sequence > 1) {
          beginSession();
          continue;
        } else if (error.isTemporary()) {
          retryAfter(error, mayWait, giveUpAt);
        }
        if (!error.isTemporary() || Clock.read() >= giveUpAt) {
          context.network().explain(error);
          context.status().drop(sending.getAndSet(0), String.valueOf(error.getMessage()));
          beginSession();
          return;
        }
      }
    }
  }

  private void retryAfter(ClusterException error, boolean mayWait, long giveUpAt) {
    wakeFlushes();
    connection.failOver(error, giveUpAt);
    // After the loss of a busy node, a batch that can wait does so until something cannot.
    while (mayWait
        && Clock.read() < context.pace().reconnectAt
        && !context.status().closed
        && !isUrgent()) {
      work.await(context.pace().reconnectAt);
    }
  }

  /**
   * Gives old items generation 0. A node ignores the content of a repeated batch, so a changed
   * batch still counts once.
   */
  private void age(Map<Gate, List<Taken>> batch) {
    long now = context.stalls().now();
    batch.forEach(
        (gate, items) -> {
          long before = gate.get(() -> gate.recorder.oldBefore(now));
          for (Taken taken : items) {
            if (taken.began() < before && !taken.item().has("permit_id")) {
              taken.item().put("generation", 0);
            }
          }
        });
  }

  private void beginSession() {
    String id = ThisProcess.randomId();
    context.gateContext().sessions =
        context.gateContext().sessions.isEmpty()
            ? List.of(id)
            : List.of(id, context.gateContext().sessions.get(0));
    sequence = 1;
  }

  private boolean isUrgent() {
    lock.lock();
    try {
      return !canWait || flushes > flushed;
    } finally {
      lock.unlock();
    }
  }

  private void locked(Runnable action) {
    lock.lock();
    try {
      action.run();
    } finally {
      lock.unlock();
    }
  }
}

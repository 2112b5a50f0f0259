package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.CircuitName;
import brama.client.Mode;
import brama.client.Outcome;
import brama.client.Snapshot;
import brama.client.State;
import brama.client.internal.admission.rejection.Advice;
import brama.client.internal.admission.rejection.Backlog;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * All that one process knows about one circuit. The gate admits or rejects that circuit's calls.
 *
 * <p>The rules of a circuit run in the cluster, but a call must not wait for a request to the
 * cluster. So the gate decides from memory, by the circuit's <i>view</i>: the last message in which
 * a node has said whether to admit calls, and when to report them. Without the cluster, the gate
 * decides with its offline breaker.
 *
 * <p>For example, the view says to admit all calls. Five calls fail and are reported, and the next
 * view says to admit none for 60 s. If the process then loses the cluster, the offline breaker
 * takes over. It begins open for the rest of those 60 s, and then tests the dependency by itself.
 *
 * <p>This class keeps the state, and chooses whether the view or the breaker decides. {@link
 * Decide} admits the calls, and {@link Recorder} counts their ends.
 *
 * <p>One lock guards the gate and its parts, through {@link #get} and {@link #change}. The thread
 * that has the lock never waits, runs no code of the program, and takes no lock of another gate.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>offline breaker: a classic breaker in this process. It decides while the client cannot
 *       reach the cluster, and while the cluster has suspended this client because only its calls
 *       fail.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>hold: a short time in which new calls wait for the cluster's answer, because this process
 *       has just reported enough failures to open the circuit.
 *   <li>lane: the fast path on which the calls of a healthy circuit are admitted and counted
 *       without a lock. It is <i>open</i> while calls may use it.
 *   <li>generation: a number that the cluster raises each time a circuit changes its state, or
 *       begins to reject nearly all calls because its dependency is down. Only calls that were
 *       admitted in the current generation can change the state.
 *   <li>origin: the id of the cluster and the generation at the time when a call was admitted.
 *   <li>revision: a number that rises with each change that the cluster stores. Of two views, the
 *       one with the higher revision is newer.
 *   <li>mode: an operator's order that overrules a circuit, such as to reject all its calls or to
 *       admit all.
 *   <li>quorum: a working majority of the cluster's nodes. A node without one can have out-of-date
 *       data.
 *   <li>standalone: the client is set to work without any cluster, as in tests.
 * </ul>
 */
public final class Gate extends GateState {
  public final Lane lane = new Lane(this::refresh);
  public final RunningCalls running = new RunningCalls();
  public final Load load = new Load();
  public final Probes probes = new Probes(this);
  public final OfflineCalls offlineCalls = new OfflineCalls(this);
  public final Recorder recorder = new Recorder(this, lane, load, probes, offlineCalls);
  public final Permits permits = new Permits(this, recorder, offlineCalls);
  public final Registration registration = new Registration(this, this::setView);
  public final HeardMode heard = new HeardMode(this, this::setView);
  public final Readiness readiness = new Readiness(this, lane, probes, registration, heard);
  final Advice advice = new Advice();
  final Backlog backlog = new Backlog();

  /** The program's listeners. Each gets the circuit's description before and after a change. */
  public final List<BiConsumer<Snapshot, Snapshot>> listeners = new CopyOnWriteArrayList<>();

  /**
   * Whether {@link #report} has come over a stream, a connection on which a node sends each new
   * view at once. The instructions in the answer to a single request then do not replace it.
   */
  public boolean streamed;

  private final ReentrantLock lock = new ReentrantLock();

  /** The next time at which the gate changes without a call or a message. */
  private volatile long dueAt = NEVER;

  /** The revision of the last suspension, so that each suspension is applied only once. */
  private long lastSuspension;

  /** The description of the circuit that the listeners have last been told. */
  private Snapshot announced = new Snapshot(State.CLOSED, Mode.NORMAL, 0, null, null, 0, 1, false);

  private @Nullable CompletableFuture<Boolean> nextChange;

  public Gate(GateContext context, CircuitName name) {
    super(context, name);
  }

  /**
   * Runs {@code action} with the lock, and returns its result. Before the action, this brings the
   * gate up to date with the time and with the lane's successes. After the action, it opens or
   * closes the lane, and tells the listeners what has changed.
   */
  public <T extends @Nullable Object> T get(long now, Supplier<T> action) {
    lock.lock();
    try {
      chooseBreaker(now);
      recorder.countLane();
      return action.get();
    } finally {
      try {
        publish(now);
      } finally {
        lock.unlock();
      }
    }
  }

  public <T extends @Nullable Object> T get(Supplier<T> action) {
    return get(Clock.read(), action);
  }

  /** Runs {@code action} with the lock, and wakes the calls that wait. */
  public void change(Runnable action) {
    CompletableFuture<Boolean> waiting =
        this.<@Nullable CompletableFuture<Boolean>>get(
            () -> {
              action.run();
              CompletableFuture<Boolean> last = nextChange;
              nextChange = null;
              return last;
            });
    if (waiting != null) {
      waiting.complete(true);
    }
  }

  public void refresh() {
    change(() -> {});
  }

  /**
   * Does the work that the passing time causes: counts calls that have become slow, gives back an
   * unused permit, and asks for a report that is due. Runs ten times a second, and takes the lock
   * only if there is work.
   */
  public void tick(long now) {
    running.forSlow(now, ticket -> change(() -> recorder.onSlow(ticket, now)));
    if (now >= dueAt || lane.hasSuccesses()) {
      change(
          () -> {
            permits.returnOldPermit(now);
            // An alarm is a report that is sent before its time, because the calls of this process
            // alone reach the policy's failure rate.
            recorder.ringAlarm(now);
          });
    }
  }

  /** Runs the program's hook {@code onCall}. The caller must not have the lock. */
  public void tell(Outcome outcome, long duration) {
    var hook = context.settings.onCall;
    if (hook != null) {
      context.log.run("onCall", () -> hook.onCall(name, outcome, Duration.ofNanos(duration)));
    }
  }

  /** Notes that no node has a quorum. */
  public void onNoQuorum() {
    if (!heard.isFinal()) {
      change(heard::onNoQuorum);
    }
  }

  // All further methods need the lock.

  /** Returns a future that the next {@link #change} completes. Waiting calls wait for it. */
  CompletableFuture<Boolean> nextChange() {
    if (nextChange == null) {
      nextChange = new CompletableFuture<>();
    }
    return nextChange;
  }

  /** Describes the circuit for the program, by the offline breaker if that decides. */
  public Snapshot snapshot(long now) {
    OfflineBreaker local = breaker;
    State state = local == null ? view.state : local.state;
    long retryAt = state != State.OPEN ? NEVER : local == null ? view.retryAt : local.retryAt;
    return new Snapshot(
        state,
        local == null ? view.mode : Mode.NORMAL,
        Math.max(view.generation, 0),
        local == null ? view.reason : local.reason,
        Clock.timeUntil(retryAt, now),
        recorder.failureCount(),
        local == null ? view.admittedShare(now) : 1,
        local == null && !context.status.isAlone());
  }

  /** Takes the view of a node with a quorum, unless the gate has a newer one. */
  public void onView(Json message, boolean fromStream, long now) {
    // `report` says which outcomes to report at once. Only a stream can ask for the next success,
    // so the answer to a single request does not replace what a stream has said.
    if (message.has("report") && (fromStream || !streamed)) {
      report = Reporting.of(message.object("report"));
      streamed = fromStream;
      recorder.reportNextSuccess |= report.nextSuccess();
      context.uplink.reportWithin(report.every());
    }
    if (message.integer("revision", 0) >= revision) {
      revision = message.integer("revision", 0);
      tag = message.text("tag", "");
      setView(message, now);
      // This drops a mode that a node without a quorum has told, unless that mode is newer.
      heard.onView();
      // The cluster decides again, unless requests for permits still get no answer. The arrival of
      // a view does not show that those requests work.
      if (now < unansweredAt) {
        offlineCalls.onOnline();
      }
      // "unregistered" says that somebody has deleted the circuit, so calls must not create it
      // again.
      registration.onView(revision, message.is("unregistered"));
      // A suspension names its clients by the ids of their reports, the sessions. A new one that
      // names this client opens the offline breaker.
      Json suspension = message.object("suspension");
      if (suspension.integer("revision", 0) != lastSuspension
          && !Collections.disjoint(suspension.list("sessions"), context.sessions)) {
        lastSuspension = suspension.integer("revision", 0);
        if (!suspended || breaker == null) {
          breaker = new OfflineBreaker();
        }
        suspended = true;
        // This client's own calls fail, so the model of its own breaker opens too. `inherit` opens
        // the offline breaker for as long as the cluster says.
        own.open(view.offline, now);
        breaker.inherit(
            suspension.text("reason"), now + Clock.millis(suspension, "remaining_ms", NEVER));
      }
    }
    // An error is the cluster's refusal to create the circuit.
    if (message.has("error")) {
      registration.onRefused(now);
    }
  }

  /**
   * Stores a view. If it has a new origin or a mode, it also ends the hold, the suspension and the
   * offline breaker, because the cluster or an operator has made a newer decision.
   */
  public void setView(Json message, long now) {
    View next = new View(message, registration.policy(), context.status.standalone, now);
    Origin origin = new Origin(next.generation, next.isMissing() ? "" : context.clusterId);
    boolean isNew = !origin.equals(origin());
    if (isNew || next.modeUntil != 0) {
      endHold();
      breaker = null;
      suspended = false;
      unansweredAt = NEVER;
      // In a large fleet, ask for a permit after a random delay, or all clients would ask at once.
      permits.askAt =
          next.admit == Admit.ASK ? now + Clock.between(0, 1, context.pace.extraTime) : 0;
    }
    // The circuit has closed, so the model of this process's own breaker closes too.
    if (isNew && next.admit == Admit.ALL) {
      own.close();
    }
    // The advised time to retry grows only while the circuit stays half-open (`ASK`).
    if (isNew && next.admit != Admit.ASK) {
      advice.reset();
    }
    if (isNew) {
      // Calls of the old generation must not count for a failure rate in the new one.
      recorder.forgetCalls();
      beginEra(origin, now);
    }
    if (next.mode != view.mode && next.mode != Mode.NORMAL && !context.status.standalone) {
      context.log.write(
          Level.WARNING,
          "the circuit "
              + name
              + " is in the mode "
              + next.mode
              + " for all processes. `brama mode` ends that");
    }
    view = next;
    // In an overload, the view limits how many calls run at a time.
    load.follow(message.object("limit"), now);
    permits.returnOldPermit(now);
  }

  /** Ends the hold, and counts this process's failures in a row from 0 again. */
  public void endHold() {
    hold = null;
    recorder.runs.clear();
  }

  /** Notes that the cluster has answered the last report. A hold that waits for it ends. */
  public void onReported() {
    if (probes.onReported()) {
      permits.askAt = 0; // The cluster can permit another probe.
    }
    // `sent` says that the failures of the hold were in the report that is answered now.
    if (hold != null && hold.sent) {
      endHold();
    }
  }

  /**
   * Forgets the failures so far, after the process has not run for 3 s or more. They are too old to
   * say anything about the dependency.
   */
  public void onResumed() {
    endHold();
    recorder.forgetCalls();
    if (breaker != null) {
      // The window has the calls that count for the breaker's failure rate.
      breaker.window.clear();
    }
  }

  /**
   * Forgets what the gate knows of a cluster that was replaced, as by a restore from a backup. The
   * revisions and generations of the new cluster are unrelated to the old ones.
   */
  public void onNewCluster() {
    tag = "";
    revision = 0;
    lastSuspension = 0;
    // The waiting outcomes count only in the new cluster's statistics, and change no state.
    recorder.outcomes.expire(NEVER);
    heard.forget();
    offlineCalls.forget();
    registration.onNewCluster();
  }

  /**
   * Creates the offline breaker if the view cannot decide, and removes it if the view can. The
   * breaker decides without the cluster, during a suspension, and after a hold has got no answer.
   * It begins open after a hold, and otherwise in the state of the last view.
   */
  void chooseBreaker(long now) {
    // If the client has found no quorum, a mode from a node without one takes effect now.
    heard.obey(now);
    boolean local =
        lacksCluster(now)
            || suspended
            || (hold != null && (now >= hold.until || context.uplink.isUnreachable()));
    if (!local) {
      breaker = null;
      return;
    }
    if (breaker == null) {
      breaker = new OfflineBreaker();
      // `inherit` opens the breaker until the given time. After a hold, that is when a breaker of
      // this process alone would probe. After a half-open view (`ASK`), it may probe at once.
      if (hold != null) {
        breaker.inherit(hold.reason, own.retryAt(view.offline, Math.min(now, hold.until)));
      } else if ((view.admit == Admit.NONE || view.admit == Admit.ASK) && view.modeUntil == 0) {
        breaker.inherit(view.reason, view.admit == Admit.NONE ? view.retryAt : now);
      }
    }
    // This lets the next call probe, if the open time is over or the running probe hangs.
    breaker.advance(now);
  }

  /**
   * Applies the consequences of a change: opens or closes the lane, sets {@link #dueAt}, and tells
   * the log and the listeners.
   */
  private void publish(long now) {
    chooseBreaker(now);
    ViewSource source = feed;
    OfflineBreaker local = breaker;
    // The lane opens only if every call would be admitted. With the offline breaker, it opens only
    // in a standalone client.
    boolean healthy =
        local != null
            ? context.status.standalone && local.state == State.CLOSED
            : source != null
                && hold == null
                && !view.isMissing()
                && view.admit == Admit.ALL
                && !view.limited
                && view.admittedShare(now) >= 1;
    Lane.Open open = lane.open;
    if (healthy) {
      // The lane is valid for as long as the view is current. `share` is the fraction of successes
      // that must take the lock nevertheless, because they can cause a report. While calls fail in
      // a row (`runs`), the count of failures changes, so the lane keeps no description of the
      // circuit.
      long until = source == null ? NEVER : source.freshUntil();
      double share = recorder.lockedShare();
      boolean fails = !recorder.runs.isEmpty();
      if (open == null || !open.is(view, until, share, fails)) {
        lane.set(new Lane.Open(origin(), view, until, share, fails ? null : snapshot(now)));
      }
    } else if (open != null) {
      lane.set(null);
    }
    // Find the earliest time at which `tick` has work: an unused permit expires, a report of the
    // failure rate is due, or an open time, a hold or a mode ends.
    long next = Math.min(permits.permitUntil(), recorder.alarmAt);
    if (local != null) {
      next = Math.min(next, local.retryAt);
    } else if (hold != null) {
      next = Math.min(next, hold.until);
    }
    // The log says when the circuit admits all calls again. That can be at the end of a ramp, the
    // time in which a circuit that has closed admits a growing part of the calls.
    if (rejections.rejects() && admitsAll(now)) {
      context.rejections.note(rejections, null, "", now);
    } else if (rejections.rejects() && view.rampUntil() > now) {
      next = Math.min(next, view.rampUntil()); // No view announces the end of a ramp.
    }
    next = view.modeUntil > now ? Math.min(next, view.modeUntil) : next;
    next = unansweredAt > now ? Math.min(next, unansweredAt) : next;
    next = Math.min(next, readiness.publish(now));
    if (dueAt != next) {
      dueAt = next;
    }
    // `shared` says that the cluster decides, and not this process alone.
    if (announced.state() != (local == null ? view.state : local.state)
        || announced.shared() != (local == null && !context.status.isAlone())
        || announced.mode() != (local == null ? view.mode : Mode.NORMAL)) {
      announce(announced, snapshot(now));
    }
  }

  /**
   * Resets what lasts for one outage: the growing time to retry, and the count of cancelled probes.
   */
  private void onEntered(State state) {
    if (state != State.HALF_OPEN) {
      advice.reset();
    }
    if (state == State.CLOSED) {
      probes.onClosed();
    }
  }

  private void announce(Snapshot before, Snapshot after) {
    announced = after;
    if (before.state() != after.state()) {
      onEntered(after.state());
    }
    for (var listener : listeners) {
      context.log.tell(
          "a listener of " + name,
          () -> {
            if (listeners.contains(listener)) {
              listener.accept(before, after);
            }
          });
    }
    // A standalone client has no cluster that could send events to the program's subscriptions.
    if (context.status.standalone && before.state() != after.state()) {
      context.subscriptions.forEach(subscription -> subscription.offer(name, before, after));
    }
  }
}

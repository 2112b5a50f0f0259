package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.CircuitName;
import brama.client.Mode;
import brama.client.Outcome;
import brama.client.Snapshot;
import brama.client.State;
import brama.client.internal.admission.rejection.Advice;
import brama.client.internal.admission.rejection.Backlog;
import brama.client.internal.admission.rejection.RejectionLog;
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
 * All that one process knows about one circuit: its view, and whether that or the offline breaker
 * decides.
 *
 * <p>The rules of a circuit run in the cluster, but a call must not wait for a request to it. So
 * the gate decides from memory. For example, its view says to admit all calls. Five calls fail and
 * are reported, and the next view says to admit none for 60 s. If the process then loses the
 * cluster, the offline breaker takes over. It begins open for the rest of those 60 s, and then
 * probes by itself. {@link Decide} admits the calls, and {@link Recorder} counts their ends.
 *
 * <p>One lock guards the gate and its parts, through {@link #get} and {@link #change}. Its holder
 * never waits, runs no code of the program, and takes no lock of another gate.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: what a node of the cluster tells this client about a circuit: whether to admit calls,
 *       and when to report them.
 *   <li>revision: the position in the cluster's log. Of two views, the one with the higher revision
 *       is newer.
 *   <li>generation: a number that the cluster raises when a circuit changes its state or stops the
 *       fleet. A call belongs to the generation that has admitted it.
 *   <li>origin: the cluster and the generation of the view that has admitted a call.
 *   <li>lane: the fast path on which the calls of a healthy circuit take no lock.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>hold: calls wait for the cluster's answer, because this process has just reported failures
 *       that can open the circuit.
 *   <li>offline breaker: the breaker in this process that decides while the cluster cannot, or
 *       during a suspension.
 *   <li>suspension: the cluster tells this client to reject its own calls, because they fail while
 *       those of other clients succeed.
 *   <li>mode: an operator's order to reject all calls of a circuit, or to admit all.
 * </ul>
 */
public final class Gate {

  /** The origin of the calls from {@code since} on, and that of earlier ones. */
  private record Era(Origin origin, long since, Origin before) {}

  public final CircuitName name;
  final GateContext context;
  final RejectionLog.Entry rejections;
  public final Lane lane = new Lane(this::refresh);
  public final RunningCalls running = new RunningCalls();
  public final Load load = new Load();
  public final Registration registration = new Registration(this);
  public final Permits permits = new Permits(this);
  final Advice advice = new Advice();
  final Backlog backlog = new Backlog();
  public final Probes probes = new Probes(this);
  public final Recorder recorder = new Recorder(this);
  public final HeardMode heard = new HeardMode(this);
  public final OfflineCalls offlineCalls = new OfflineCalls(this);
  final OwnBreaker own = new OwnBreaker();
  public final Readiness readiness = new Readiness(this);
  public final List<BiConsumer<Snapshot, Snapshot>> listeners = new CopyOnWriteArrayList<>();

  /** Null for a client without a cluster. */
  public volatile @Nullable ViewSource feed;

  /**
   * Whether the program has asked for this circuit, and so has had the chance to declare a policy.
   */
  public volatile boolean declared;

  public volatile View view = new View(Json.EMPTY, Json.EMPTY, false, 0);
  public volatile Reporting report = Reporting.of(Json.EMPTY);

  /** The latest success was at this time or later. */
  volatile long succeededAt = -NEVER;

  /**
   * The time of the last failure that may have happened inside another call of this circuit, on
   * another thread. See {@link Ticket#isStray}.
   */
  volatile long strayFailedAt = -NEVER;

  /** Whether {@link #report} has come from a stream. */
  public boolean streamed;

  /** Identifies the view, so that a node can leave out one that has not changed. */
  String tag = "";

  /** The revision of the last view with a quorum. */
  long revision;

  /** The offline breaker while that decides, and else null. */
  public @Nullable OfflineBreaker breaker;

  @Nullable Hold hold;

  /** The cluster has suspended this client. */
  boolean suspended;

  /** When this circuit alone goes offline, because its requests for permits get no answer. */
  long unansweredAt = NEVER;

  private final ReentrantLock lock = new ReentrantLock();
  private volatile Era era = new Era(Origin.NO_VIEW, -NEVER, Origin.NO_VIEW);

  /** The next time at which the gate changes without a call or a message. */
  private volatile long dueAt = NEVER;

  private long lastSuspension;
  private Snapshot announced = new Snapshot(State.CLOSED, Mode.NORMAL, 0, null, null, 0, 1, false);
  private @Nullable CompletableFuture<Boolean> nextChange;

  public Gate(GateContext context, CircuitName name) {
    this.context = context;
    this.name = name;
    rejections = new RejectionLog.Entry(name);
  }

  /** Runs {@code action} with the lock, between bringing the gate up to date and publishing it. */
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

  /** Runs ten times a second, and takes the lock only if there is work. */
  public void tick(long now) {
    running.forSlow(now, ticket -> change(() -> recorder.onSlow(ticket, now)));
    if (now >= dueAt || lane.hasSuccesses()) {
      change(
          () -> {
            permits.returnOldPermit(now);
            recorder.ringAlarm(now);
          });
    }
  }

  public Origin origin() {
    return era.origin;
  }

  /** Returns the origin for a call that began at this time, and is reported only after its end. */
  public Origin originAt(long time) {
    Era current = era;
    return time >= current.since ? current.origin : current.before;
  }

  /** Runs the program's hook {@code onCall}. The caller must not have the lock. */
  public void tell(Outcome outcome, long duration) {
    var hook = context.settings.onCall;
    if (hook != null) {
      context.log.run("onCall", () -> hook.onCall(name, outcome, Duration.ofNanos(duration)));
    }
  }

  // All further methods need the lock.

  CompletableFuture<Boolean> nextChange() {
    if (nextChange == null) {
      nextChange = new CompletableFuture<>();
    }
    return nextChange;
  }

  boolean isOffline(long now) {
    ViewSource source = feed;
    return source == null || now >= source.offlineAt();
  }

  /** Returns whether neither the cluster nor a mode decides about this circuit. */
  boolean lacksCluster(long now) {
    return (isOffline(now) || now >= unansweredAt || view.isMissing()) && now >= view.modeUntil;
  }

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
      heard.onView();
      // A view does not show that permits get answers again.
      if (now < unansweredAt) {
        offlineCalls.onOnline();
      }
      registration.onView(revision, message.is("unregistered"));
      Json suspension = message.object("suspension");
      if (suspension.integer("revision", 0) != lastSuspension
          && !Collections.disjoint(suspension.list("sessions"), context.sessions)) {
        lastSuspension = suspension.integer("revision", 0);
        if (!suspended || breaker == null) {
          breaker = new OfflineBreaker();
        }
        suspended = true;
        own.open(view.offline, now);
        breaker.inherit(
            suspension.text("reason"), now + Clock.millis(suspension, "remaining_ms", NEVER));
      }
    }
    if (message.has("error")) {
      registration.onRefused(now);
    }
  }

  /** Stores a view, and resets all that belongs to the previous generation or that a mode ends. */
  public void setView(Json message, long now) {
    View next = new View(message, registration.policy(), context.status.standalone, now);
    Origin origin = new Origin(next.generation, next.isMissing() ? "" : context.clusterId);
    boolean isNew = !origin.equals(origin());
    if (isNew || next.modeUntil != 0) {
      endHold();
      breaker = null;
      suspended = false;
      unansweredAt = NEVER;
      // Otherwise all clients of a large fleet would ask for a permit at once.
      permits.askAt =
          next.admit == Admit.ASK ? now + Clock.between(0, 1, context.pace.extraTime) : 0;
    }
    if (isNew && next.admit == Admit.ALL) {
      own.close();
    }
    if (isNew && next.admit != Admit.ASK) {
      advice.reset();
    }
    if (isNew) {
      recorder.forgetCalls();
      era = new Era(origin, now, origin().generation() < 0 ? Origin.NO_VIEW : Origin.TOTALS);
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
    load.follow(message.object("limit"), now);
    permits.returnOldPermit(now);
  }

  public void endHold() {
    hold = null;
    recorder.runs.clear();
  }

  /** Notes that the cluster has answered the last report. A hold that waits for it ends. */
  public void onReported() {
    if (probes.onReported()) {
      permits.askAt = 0; // The cluster can permit another probe.
    }
    if (hold != null && hold.sent) {
      endHold();
    }
  }

  /** Forgets the failures so far, which are old because the process has stood still. */
  public void onResumed() {
    endHold();
    recorder.forgetCalls();
    if (breaker != null) {
      breaker.window.clear();
    }
  }

  /** Forgets the revisions of a cluster that was replaced, as by a restore. */
  public void onNewCluster() {
    tag = "";
    revision = 0;
    lastSuspension = 0;
    recorder.outcomes.expire(NEVER);
    heard.forget();
    offlineCalls.forget();
    registration.onNewCluster();
  }

  /** Makes sure that there is an offline breaker exactly while the view does not decide. */
  void chooseBreaker(long now) {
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
      if (hold != null) {
        breaker.inherit(hold.reason, own.retryAt(view.offline, Math.min(now, hold.until)));
      } else if ((view.admit == Admit.NONE || view.admit == Admit.ASK) && view.modeUntil == 0) {
        breaker.inherit(view.reason, view.admit == Admit.NONE ? view.retryAt : now);
      }
    }
    breaker.advance(now);
  }

  /** Opens or closes the lane, and tells the listeners. */
  private void publish(long now) {
    chooseBreaker(now);
    ViewSource source = feed;
    OfflineBreaker local = breaker;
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
      long until = source == null ? NEVER : source.freshUntil();
      double share = recorder.lockedShare();
      boolean fails = !recorder.runs.isEmpty();
      if (open == null || !open.is(view, until, share, fails)) {
        lane.set(new Lane.Open(origin(), view, until, share, fails ? null : snapshot(now)));
      }
    } else if (open != null) {
      lane.set(null);
    }
    long next = Math.min(permits.permitUntil(), recorder.alarmAt);
    if (local != null) {
      next = Math.min(next, local.retryAt);
    } else if (hold != null) {
      next = Math.min(next, hold.until);
    }
    if (rejections.rejects() && Decide.admitsAll(this, now)) {
      context.rejections.note(rejections, null, "", now);
    } else if (rejections.rejects() && view.rampUntil() > now) {
      next = Math.min(next, view.rampUntil()); // No view announces its end.
    }
    next = view.modeUntil > now ? Math.min(next, view.modeUntil) : next;
    next = unansweredAt > now ? Math.min(next, unansweredAt) : next;
    next = Math.min(next, readiness.publish(now));
    if (dueAt != next) {
      dueAt = next;
    }
    if (announced.state() != (local == null ? view.state : local.state)
        || announced.shared() != (local == null && !context.status.isAlone())
        || announced.mode() != (local == null ? view.mode : Mode.NORMAL)) {
      announce(announced, snapshot(now));
    }
  }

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
    if (context.status.standalone && before.state() != after.state()) {
      context.subscriptions.forEach(subscription -> subscription.offer(name, before, after));
    }
  }
}

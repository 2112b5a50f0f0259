package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.CircuitName;
import brama.client.Mode;
import brama.client.Outcome;
import brama.client.Snapshot;
import brama.client.State;
import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.context.ViewSource;
import brama.client.internal.admission.items.Sampler;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.rejection.Backlog;
import brama.client.internal.admission.rejection.RetryDelay;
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
import java.util.function.BiConsumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Everything that one client knows about one circuit. A gate admits or rejects the circuit's calls
 * from memory, following the cluster's last view, or the offline breaker while the cluster cannot
 * decide. {@link Decide} admits the calls, and {@link Recorder} counts their outcomes. See "Watch"
 * in docs/internals/protocol.md.
 *
 * <p>The gate's monitor is the lock of all its parts, and {@link #get} and {@link #change} take it.
 * Its holder never waits, runs no application code, and takes no lock of another gate.
 */
public final class Gate extends GateState {
  /** A success that began this near to the end of the last one need not read the clock. */
  private static final long NEAR = Clock.MILLI / 20;

  /** This many first calls are marked, and then one in as many. */
  private static final int MARKED = 64;

  public final Lane lane = new Lane();
  public final Load load = new Load();
  public final Probes probes = new Probes(this);
  public final ReportBuffer buffer = new ReportBuffer(this, load, probes);
  public final Recorder recorder = new Recorder(this, lane, probes, buffer);
  public final Permits permits = new Permits(this, buffer);
  public final Registration registration = new Registration(this, this::setView);
  public final LastKnownMode lastKnownMode = new LastKnownMode(this, this::setView);
  public final Readiness readiness = new Readiness(this, lane, probes, registration, lastKnownMode);
  final RetryDelay retryDelay = new RetryDelay();
  final Backlog backlog = new Backlog();

  /** Whether a call has found an outer call of this circuit. */
  volatile boolean nests;

  /** Counts up to {@link #MARKED}. A lost update only marks one more call. */
  private int firstCalls;

  /** The program's listeners. Each gets the circuit's description before and after a change. */
  public final List<BiConsumer<Snapshot, Snapshot>> listeners = new CopyOnWriteArrayList<>();

  /** Whether {@link #report} has come over a stream. */
  public boolean streamed;

  /** Whether the next tick of the client's timer includes this gate. */
  private volatile boolean ticks;

  /** The next time at which the gate changes without a call or a message. */
  private volatile long dueAt = NEVER;

  private Snapshot announced = new Snapshot(State.CLOSED, Mode.NORMAL, 0, null, null, 0, 1, false);

  private @Nullable CompletableFuture<Boolean> nextChange;

  public Gate(GateContext context, CircuitName name) {
    super(context, name);
  }

  /** Runs {@code action} with the lock, on a gate that is up to date, and publishes the changes. */
  public synchronized <T extends @Nullable Object> T get(long now, Supplier<T> action) {
    try {
      chooseBreaker(now);
      recorder.countLane();
      return action.get();
    } finally {
      publish(now);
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
   * Returns whether the next call gets a {@link Scope}. In a healthy circuit, that matters only if
   * a limit begins during a call with inner calls. So only a sample gets one, until it finds such a
   * call.
   */
  public boolean marksCall() {
    if (!report.load()) {
      return false;
    } else if (firstCalls < MARKED) {
      firstCalls++;
      return true;
    }
    return nests || lane.open == null || view.sheds || Sampler.draw() < 1.0 / MARKED;
  }

  /**
   * Counts an ordinary success without the lock. Returns false if it needs the lock after all.
   *
   * @param stated the duration of the call, or -1 if it has run from {@code began} until now
   * @param draw a random number from 0 to 1. A low one samples the call
   */
  public boolean succeedOnLane(Origin origin, long began, long stated, double draw) {
    Lane.Open open = lane.open;
    if (open == null || !open.takes(origin, draw) || began < context.stalls.resumedAt) {
      return false;
    }
    boolean timed = report.load() && load.wantsDuration(draw);
    if (timed || began <= context.stalls.tickedAt || Math.abs(began - succeededAt) > NEAR) {
      long now = Clock.read();
      succeededAt = now;
      if (timed) {
        load.onSuccess(stated >= 0 ? stated : now - began);
      }
    }
    if (!lane.succeed(open)) {
      refresh();
    }
    tickSoon();
    return true;
  }

  /** Collects the lane's successes, and does the work that the passing time causes. */
  public void tick(long now) {
    ticks = false;
    if (now >= dueAt || lane.hasSuccesses()) {
      change(
          () -> {
            permits.returnOldPermit(now);
            recorder.rateAlarm.fireIfDue(now);
          });
    } else if (dueAt != NEVER) {
      tickSoon();
    }
  }

  private void tickSoon() {
    if (!ticks) {
      ticks = true;
      context.uplink.tickSoon(name);
    }
  }

  /** Tells an outcome to OpenTelemetry and the hook {@code onCall}. Must run without the lock. */
  public void tell(Outcome outcome, long duration, @Nullable Object span, @Nullable String cause) {
    var telemetry = context.settings.telemetry;
    if (telemetry != null) {
      context.log.run(
          "OpenTelemetry", () -> telemetry.onCall(name, outcome, duration, span, cause));
    }
    var hook = context.settings.onCall;
    if (hook != null) {
      context.log.run("onCall", () -> hook.onCall(name, outcome, Duration.ofNanos(duration)));
    }
  }

  public void onNoQuorum() {
    if (!lastKnownMode.isFinal()) {
      change(lastKnownMode::onNoQuorum);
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
        recorder.consecutiveFailures.count(),
        local == null ? view.admittedShare(now) : 1,
        local == null && !context.status.isAlone());
  }

  /** Takes the view of a node with a quorum, unless the gate has a newer one. */
  public void onView(Json message, boolean fromStream, long now) {
    // Only a stream can ask for the next success, so a single answer does not replace its rules.
    if (message.has("report") && (fromStream || !streamed)) {
      report = Reporting.of(message.object("report"));
      streamed = fromStream;
      recorder.consecutiveFailures.reportNextSuccess |= report.nextSuccess();
      context.uplink.reportWithin(report.every());
    }
    if (message.integer("revision", 0) >= revision) {
      revision = message.integer("revision", 0);
      tag = message.text("tag", "");
      setView(message, now);
      lastKnownMode.onView();
      registration.onView(revision, message.is("unregistered"));
      Json suspension = message.object("suspension");
      if (suspension.integer("revision", 0) != lastSuspension.integer("revision", 0)
          && !Collections.disjoint(suspension.list("sessions"), context.sessions)) {
        lastSuspension = suspension;
        if (!suspended || breaker == null) {
          breaker = new OfflineBreaker();
        }
        suspended = true;
        shadow.open(view.offline, now);
        breaker.inherit(
            suspension.text("reason"), now + Clock.millis(suspension, "remaining_ms", NEVER));
      }
    }
    if (message.has("error")) {
      registration.onRefused(now);
    }
  }

  /**
   * A new origin or a mode is a newer decision than a hold, a suspension or the offline breaker.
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
    if (isNew && next.admit == Admit.ALL) {
      shadow.close();
    }
    if (isNew && next.admit != Admit.ASK) {
      retryDelay.reset();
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
    load.follow(next, now);
    permits.returnOldPermit(now);
  }

  public void endHold() {
    hold = null;
    recorder.consecutiveFailures.clear();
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

  /** Forgets the failures before a pause of the process. They say nothing about the present. */
  public void onResumed() {
    endHold();
    recorder.forgetCalls();
    if (breaker != null) {
      breaker.window.clear();
    }
  }

  /** The revisions and generations of a replaced cluster are unrelated to those of the new one. */
  public void onNewCluster() {
    tag = "";
    revision = 0;
    lastSuspension = Json.EMPTY;
    // The waiting outcomes count only in the new cluster's statistics, and change no state.
    buffer.outcomes.expire(NEVER);
    lastKnownMode.forget();
    registration.onNewCluster();
  }

  /** Creates the offline breaker if the view cannot decide, and removes it if the view can. */
  void chooseBreaker(long now) {
    lastKnownMode.obey(now);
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
      // It begins open after a hold, and else in the state of the last view.
      if (hold != null) {
        breaker.inherit(hold.reason, shadow.retryAt(view.offline, Math.min(now, hold.until)));
      } else if ((view.admit == Admit.NONE || view.admit == Admit.ASK) && view.modeUntil == 0) {
        breaker.inherit(view.reason, view.admit == Admit.NONE ? view.retryAt : now);
      }
    }
    breaker.advance(now);
  }

  /** Opens or closes the lane, sets {@link #dueAt}, and tells the log and the listeners. */
  private void publish(long now) {
    chooseBreaker(now);
    ViewSource source = feed;
    OfflineBreaker local = breaker;
    // The lane opens only if every call would be admitted.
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
    if (healthy && !throttles(now)) {
      // While calls fail in a row, their count changes, so the lane keeps no snapshot.
      long until = source == null ? NEVER : source.freshUntil();
      double share = recorder.lockedShare();
      boolean fails = !recorder.consecutiveFailures.isEmpty();
      if (open == null || !open.is(view, until, share, fails)) {
        lane.set(new Lane.Open(origin(), view, until, share, fails ? null : snapshot(now)));
      }
    } else if (open != null) {
      lane.set(null);
    }
    // The earliest time at which `tick` has work.
    long next = Math.min(permits.permitUntil(), recorder.rateAlarm.dueAt);
    if (local != null) {
      next = Math.min(next, local.retryAt);
    } else if (hold != null) {
      next = Math.min(next, hold.until);
    }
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
    if (next != NEVER) {
      tickSoon();
    }
    if (announced.state() != (local == null ? view.state : local.state)
        || announced.shared() != (local == null && !context.status.isAlone())
        || announced.mode() != (local == null ? view.mode : Mode.NORMAL)) {
      announce(announced, snapshot(now));
    }
  }

  private void onEntered(State state) {
    if (state != State.HALF_OPEN) {
      retryDelay.reset();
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
    // A standalone client has no cluster that could send these events.
    if (context.status.standalone && before.state() != after.state()) {
      context.subscriptions.forEach(subscription -> subscription.offer(name, before, after));
    }
  }
}

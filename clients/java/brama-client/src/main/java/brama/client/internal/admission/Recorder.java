package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import brama.client.Outcome;
import brama.client.State;
import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.items.Outcomes;
import brama.client.internal.admission.items.Outcomes.Item;
import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.admission.items.Tally.Kind;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.offline.RateWindow;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.OfflineChoice;
import brama.client.internal.base.Settings;
import brama.client.internal.outcome.Cause;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Counts the end of each call, and decides when the cluster must learn of it. It also begins holds,
 * and opens and closes the offline breaker. Needs the gate's lock. See "When to report", "Sampling"
 * and "Stalls" in docs/internals/mechanisms.md.
 */
public final class Recorder {
  /** Less lost time than this never excuses a timeout. */
  private static final long LEAST_LOST_TIME = 10 * MILLI;

  private static final long ALARM_GAP = 100 * MILLI;

  /** The failures in a row that one rule counts. A success ends all runs. */
  static final class Run {
    long began;
    long failures;
    long unsampled;
  }

  /** One call, or many successes from the lane. {@code permit} is "" unless it is a probe's. */
  private record Calls(
      Origin origin, String permit, boolean wasSlow, long count, int clientError) {}

  public final Outcomes outcomes = new Outcomes();

  /** The runs by the class of their rule. The key "" is for failures without such a rule. */
  final Map<String, Run> runs = new HashMap<>();

  /** Whether the next success causes an early report, to tell that the failures have ended. */
  boolean reportNextSuccess;

  /** When the next alarm is due: a regular report before its time, because of the own rate. */
  long alarmAt = NEVER;

  private final GateState gate;
  private final Lane lane;
  private final Load load;
  private final Probes probes;
  private final OfflineCalls offlineCalls;

  private final RateWindow ownRate = new RateWindow();

  /** One bit for each kind of request that {@link #flushEarly} has made since the last report. */
  private int requests;

  /** The earliest time for the next alarm. */
  private long quietUntil;

  /** When a successful probe last closed the offline breaker. */
  private long recoveredAt = -NEVER;

  Recorder(GateState gate, Lane lane, Load load, Probes probes, OfflineCalls offlineCalls) {
    this.gate = gate;
    this.lane = lane;
    this.load = load;
    this.probes = probes;
    this.offlineCalls = offlineCalls;
  }

  /** Returns the length of the longest run. */
  long failureCount() {
    long most = 0;
    for (Run run : runs.values()) {
      most = Math.max(most, run.failures);
    }
    return most;
  }

  /**
   * Returns the fraction of successes that must take the lock: all while any can cause a report or
   * end a run, and else the sampled ones.
   */
  double lockedShare() {
    Reporting report = gate.report;
    RateWindow window = gate.breaker == null ? ownRate : gate.breaker.window;
    if (reportNextSuccess
        || !runs.isEmpty()
        || report.everyCalls() < Long.MAX_VALUE
        || window.isHigh(gate.view.offline)) {
      return 1;
    }
    return Math.max(Math.min(report.share(), gate.context.pace.maxShare), 0);
  }

  /** Counts the successes that took the lane. None of them was sampled. */
  void countLane() {
    long count = lane.take();
    if (count > 0) {
      // The lane keeps no times, so date the successes at the last tick of the client's timer. The
      // present time would make successes from before a long stall look new.
      long time = Math.max(Math.min(gate.context.stalls.tickedAt, Clock.read()), recoveredAt);
      outcomes.expire(oldBefore(time));
      offlineCalls.addSuccesses(count);
      gate.unanswered.onAnswers(count);
      countResult(new Calls(lane.origin, "", false, count, 0), null, 1, time);
    }
  }

  void countRejection() {
    outcomes.old().summary.rejected++;
    dropIfClosed(1);
  }

  /** Gives an unused permit back, by reporting it as ignored. */
  public void returnPermit(Origin origin, String permit) {
    if (!permit.isEmpty()) {
      record(new Calls(origin, permit, false, 1, 0), Kind.IGNORED, null, Clock.read());
    }
  }

  /** Counts a running call as slow, unless it has ended or was counted so before. */
  public void onSlow(CallState ticket, long now) {
    if (!(ticket.probe && wasInterrupted(ticket)) && ticket.becomeSlow()) {
      countSlow(ticket, now);
    }
  }

  /**
   * Counts the end of a call, and returns how it has counted, which can be as ignored.
   *
   * @param countedSlow whether the call was counted as slow while it ran
   * @param draw a random number from 0 to 1. A low one samples the call
   */
  @SuppressWarnings("ReferenceEquality")
  public Outcome end(
      CallState ticket,
      boolean countedSlow,
      Outcome outcome,
      @Nullable Cause failure,
      double draw,
      long now) {
    if (outcome == Outcome.IGNORED) {
      gate.unanswered.onIgnored(ticket, now);
    } else {
      gate.unanswered.onAnswers(1);
    }
    if (ticket.probe) {
      // If the end is reported, siblings wait for the answer too.
      probes.onEnd(ticket, outcome, !ticket.permit.isEmpty() && !countedSlow, now);
    }
    boolean spoilt = ticket.probe && wasInterrupted(ticket);
    boolean wasSlow = countedSlow || (!spoilt && ticket.isSlow(now));
    if (wasSlow && !countedSlow) {
      countSlow(ticket, now);
    }
    outcomes.expire(oldBefore(now));
    Calls call = callOf(ticket, wasSlow);
    OfflineBreaker breaker = gate.breaker;
    boolean isLocalProbe = breaker != null && breaker.probe == ticket;
    if (spoilt
        || outcome == Outcome.IGNORED
        || (failure != null && ignores(ticket, failure, now))) {
      if (breaker != null && isLocalProbe) {
        // An ignored probe has shown nothing, so the next call may probe.
        breaker.freeSlot();
      }
      if (!wasSlow) {
        record(call, Kind.IGNORED, null, now);
      }
      return Outcome.IGNORED;
    }
    probes.onCounted();
    boolean fails = failure != null && !isExcused(failure);
    if (failure != null && fails) {
      ticket.onFailed(now);
      gate.rejections.onFailure(failure, now);
      offlineCalls.onFailure(now);
    } else if (!wasSlow) {
      offlineCalls.onSuccess(ticket, now);
    }
    // A permit gets only one outcome. For a slow probe, that was "slow".
    if (!wasSlow || ticket.permit.isEmpty()) {
      countResult(call, failure, draw, now);
    }
    if (breaker != null && isLocalProbe && failure != null && fails) {
      View.Rules rules = gate.view.offline;
      long until = breaker.inherited ? gate.shadow.retryAt(rules, now) : now + rules.open();
      breaker.open(failure.reason(), until);
    } else if (breaker != null && !fails && breaker.period.equals(ticket.period)) {
      // A probe of this half-open period closes the breaker, even if another has replaced it.
      breaker.close();
      gate.shadow.close();
      runs.clear();
      gate.suspended = false;
      recoveredAt = now;
    }
    return outcome;
  }

  /** Returns the time before which outcomes are too old to open the circuit. */
  public long oldBefore(long now) {
    long interval = Math.min(gate.context.reportInterval(), gate.report.every());
    long age = Math.max(gate.view.offline.window(), 2 * interval);
    return Math.max(Math.max(recoveredAt, gate.context.stalls.resumedAt), now - age);
  }

  /** Removes the waiting outcomes, and returns them as the items of a report. */
  public List<Taken> take(boolean regular, long now) {
    requests = 0;
    outcomes.expire(oldBefore(now));
    // The answer to this report ends the hold, and the wait for the probes that have ended.
    if (gate.hold != null) {
      gate.hold.sent = true;
    }
    probes.onSent();
    List<Taken> items = outcomes.take(gate.report, gate.view.generation, regular);
    double share = Math.max(Math.min(gate.report.share(), gate.context.pace.maxShare), 0);
    Json state = gate.report.load() ? load.state(share, now) : null;
    items.forEach(taken -> taken.item().put("load", state));
    offlineCalls.addTo(items);
    if (regular) {
      gate.unanswered.addTo(items, now);
    }
    return items;
  }

  /** Forgets the calls so far, so that they count for no rate. */
  void forgetCalls() {
    outcomes.period = new Item();
    ownRate.clear();
    quietUntil = 0;
  }

  void ringAlarm(long now) {
    if (now >= alarmAt) {
      alarmAt = NEVER;
      quietUntil = now + ALARM_GAP;
      flushEarly(false, true);
    }
  }

  private Calls callOf(CallState ticket, boolean wasSlow) {
    boolean old = ticket.permit.isEmpty() && wasInterrupted(ticket);
    return new Calls(
        old ? Origin.TOTALS : ticket.origin, ticket.permit, wasSlow, 1, ticket.clientError);
  }

  /** A call during which the process has paused says nothing about the dependency. */
  private boolean wasInterrupted(CallState ticket) {
    return !gate.context.status.standalone && ticket.began < gate.context.stalls.resumedAt;
  }

  /** Returns whether the policy ignores the failure's class, or lost time excuses a timeout. */
  private boolean ignores(CallState ticket, Cause failure, long now) {
    if (gate.view.ignores(failure.errorClass())) {
      return true;
    } else if (!failure.isTimeout()) {
      return false;
    }
    long lost = ticket.waited + gate.context.stalls.stalledSince(ticket.began);
    long whole = ticket.waited + ticket.duration(now);
    return (ticket.waited >= LEAST_LOST_TIME && ticket.waited > whole / 10)
        || (lost >= LEAST_LOST_TIME && lost > whole / 2);
  }

  /** Returns whether the failure is a client error for which no user has a rule. */
  private boolean isExcused(Cause failure) {
    return failure.isClientError(gate.isAdaptive())
        && !gate.view.hasStatedRule(failure.errorClass());
  }

  private void countSlow(CallState ticket, long now) {
    outcomes.expire(oldBefore(now));
    record(callOf(ticket, false), Kind.SLOW, null, now);
    if (gate.report.slowCalls()) {
      flushEarly(false, false);
    }
  }

  /** Counts successes or a failure, and checks whether they need a report or meet a rule. */
  private void countResult(Calls calls, @Nullable Cause failure, double draw, long now) {
    Reporting report = gate.report;
    Kind kind = failure == null ? Kind.SUCCESSES : Kind.FAILURES;
    double share =
        Math.min(report.share(), gate.context.pace.maxShare)
            * (failure == null ? 1 : report.failureFactor());
    boolean sampled = !report.samples() || !calls.permit.isEmpty() || draw < share;
    Item item = record(calls, kind, failure, now);
    item.sampled.add(kind, sampled ? calls.count : 0, "");
    if (failure == null && calls.clientError != 0) {
      item.addClientErrors(calls.clientError, calls.count);
    }
    boolean excused = failure != null && isExcused(failure);
    // An item states only its last failure's time to retry, so it takes no later outcome.
    if (failure != null && failure.retryAfter() != null && report.retryAfter()) {
      item.complete = true;
      flushEarly(false, false);
    }
    if (failure == null) {
      gate.shadow.close();
    } else if (!excused) {
      gate.shadow.add(calls.count, true, gate.view.offline, now);
    }
    // The rest is only for ordinary calls that can change the state.
    boolean current = calls.origin.equals(gate.origin());
    if (!calls.permit.isEmpty() || !(current || calls.origin.generation() < 0)) {
      return;
    }
    // A call that is only sampled gets a report that a busy node may delay.
    if (failure == null ? reportNextSuccess : report.failures()) {
      flushEarly(false, false);
    } else if (sampled && report.samples()) {
      flushEarly(true, false);
    }
    if (failure == null) {
      reportNextSuccess = false;
      runs.clear();
    } else {
      // The cluster must learn at once when the failures end. Sampled successes tell it too.
      reportNextSuccess |= report.failures() && !report.samples();
      item.rule = gate.view.ruleFor(failure);
      if (excused) {
        return;
      }
      extendRun(item, item.rule, failure, sampled, now);
    }
    View.Rules rules = gate.view.offline;
    if (rules.rate() == 0) {
      return;
    }
    if (report.rates() && current && ownRate.add(calls.count, failure != null, rules, now)) {
      alarmAt = quietUntil;
      ringAlarm(now);
    }
    OfflineBreaker breaker = gate.breaker;
    if (breaker != null
        && breaker.state == State.CLOSED
        && breaker.window.add(calls.count, failure != null, rules, now)) {
      breaker.open(failure == null ? "too many calls fail" : failure.reason(), now + rules.open());
    }
  }

  /**
   * Adds a failure to its run. A long enough run opens the offline breaker, or begins a hold. The
   * cluster counts only sampled failures and could miss it, so a fast run counts as sampled.
   */
  private void extendRun(Item item, String key, Cause failure, boolean sampled, long now) {
    View view = gate.view;
    OfflineBreaker breaker = gate.breaker;
    Settings settings = gate.context.settings;
    Run run = runs.computeIfAbsent(key, rule -> new Run());
    run.began = run.failures++ == 0 ? now : run.began;
    run.unsampled += sampled ? 0 : 1;
    View.ClassRule rule = view.classes.get(key);
    long limit =
        rule != null
            ? rule.holdAfter()
            : breaker != null ? view.offline.failures() : view.holdAfter;
    if (run.failures < limit) {
      return;
    }
    if (breaker != null && breaker.state == State.CLOSED) {
      breaker.open(failure.reason(), now + view.offline.open());
    } else if (breaker == null && gate.hold == null && view.modeUntil == 0) {
      item.sampled.add(
          Kind.FAILURES, (now - run.began) / limit <= gate.report.burst() ? run.unsampled : 0, "");
      flushEarly(false, false);
      if (settings.onUnreachable == OfflineChoice.ALLOW) {
        runs.clear();
      } else {
        gate.hold = new Hold(now + settings.acquireTimeout, failure.reason());
        // If the offline breaker takes over from this hold, the shadow breaker says when it probes.
        gate.shadow.open(view.offline, now);
      }
    }
  }

  /** Adds outcomes to their item, and returns that item. */
  private Item record(Calls calls, Kind kind, @Nullable Cause failure, long now) {
    GateContext context = gate.context;
    Reporting report = gate.report;
    // The generations of a cluster that another one has replaced mean nothing to the new one.
    String cluster = calls.origin.cluster();
    long generation =
        cluster.isEmpty() || cluster.equals(context.clusterId) ? calls.origin.generation() : 0;
    // Few items can wait, so calls of earlier generations share the item for the totals.
    boolean late =
        generation == 0
            || (generation > 0
                && generation < gate.view.generation
                && (failure == null || failure.retryAfter() == null));
    Item item =
        context.status.isAlone() || (late && calls.permit.isEmpty())
            ? outcomes.old()
            : outcomes.itemFor(
                generation,
                calls.permit,
                failure == null ? null : gate.view.ruleFor(failure),
                failure,
                now);
    item.add(kind, calls.count, failure, calls.wasSlow);
    dropIfClosed(calls.wasSlow ? 0 : calls.count);
    if (!calls.permit.isEmpty()) {
      flushEarly(false, false);
    } else if ((report.rates() || report.everyCalls() < Long.MAX_VALUE)
        && generation > 0
        && generation == gate.view.generation) {
      Item period = outcomes.period;
      // For a rate, a client error is a good call.
      period.add(
          failure != null && isExcused(failure) ? Kind.SUCCESSES : kind,
          calls.count,
          null,
          calls.wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls() >= report.everyCalls()) {
        flushEarly(false, true);
      }
    }
    return item;
  }

  /** Discards the waiting outcomes if the client is closed, because no report will follow. */
  private void dropIfClosed(long count) {
    if (gate.context.status.closed && !gate.context.status.standalone) {
      outcomes.take(gate.report, 0, false);
      gate.context.status.drop(count, "the client is closed");
    }
  }

  /**
   * Asks for an early report, unless an equal request waits. Each takes a lock that all circuits
   * share, so a burst of failures must make only one.
   */
  private void flushEarly(boolean deferrable, boolean regular) {
    int request = 1 << ((deferrable ? 1 : 0) + (regular ? 2 : 0));
    if ((requests & request) == 0 && !gate.context.status.isAlone()) {
      requests |= request;
      gate.context.uplink.report(gate.name, deferrable, regular);
    }
  }
}

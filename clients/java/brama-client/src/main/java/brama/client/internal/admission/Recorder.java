package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import brama.client.Outcome;
import brama.client.State;
import brama.client.internal.admission.items.Outcomes;
import brama.client.internal.admission.items.Outcomes.Item;
import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.admission.items.Tally.Kind;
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
 * Counts the end of each call, and decides when the cluster must learn of it. Needs the lock of the
 * circuit's {@link Gate}, the object that admits or rejects its calls.
 *
 * <p>One request for each call would overload the cluster, but a failure must reach it quickly. So
 * most outcomes wait for the <i>regular report</i>, about once a second. An outcome that can change
 * a decision causes an <i>early report</i> at once. The node says which outcomes these are. For
 * example, 500 successes in a second cause one report, and a failure after them can cause another
 * at once.
 *
 * <p>Early reports can mislead the cluster. In a large fleet, five unrelated failures would arrive
 * before the many successes between them, and would look like five failures in a row. So there the
 * node asks the client to <i>sample</i> a random fraction of its calls, such as 1 %, both successes
 * and failures. Sampled calls are reported early, and only they count for failures in a row.
 *
 * <p>A timeout is not the dependency's fault if this process has used up the time. <i>Lost time</i>
 * is the call's wait for admission, plus the <i>stalls</i> in which the process did not run. A
 * timeout is ignored if the lost time is more than half of the call's whole time. For a call that
 * times out after 2 s, half is 1 s. So it counts as a failure after a stall of 0.3 s, and is
 * ignored after one of 1.2 s.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: the message in which a node of the cluster tells this client whether to admit the
 *       calls of a circuit, and when to report them. {@code gate.report} has its rules for reports,
 *       and {@code view.offline} its rules for the offline breaker.
 *   <li>ticket: the object that stands for an admitted call until the call ends.
 *   <li>generation: a number that the cluster raises each time a circuit changes its state, or
 *       begins to reject nearly all calls because its dependency is down. Only calls that were
 *       admitted in the current generation can change the state.
 *   <li>origin: the id of the cluster and the generation at the time when a call was admitted.
 *   <li>totals: the statistics of all calls of a circuit. An outcome that is reported with
 *       generation 0 counts only there, and cannot change the state.
 *   <li>item: an entry of a report, with the summed outcomes of one circuit and one generation.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>hold: a short time in which new calls wait for the cluster's answer, because this process
 *       has just reported enough failures to open the circuit.
 *   <li>offline breaker: a classic breaker in this process. It decides while the client cannot
 *       reach the cluster, and while the cluster has suspended this client because only its calls
 *       fail.
 *   <li>lane: the fast path on which the calls of a healthy circuit are admitted and counted
 *       without a lock. It is <i>open</i> while calls may use it.
 *   <li>class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
 *       class.
 * </ul>
 *
 * <p>See "When to report" in docs/internals/protocol.md.
 */
public final class Recorder {
  /** Less lost time than this never excuses a timeout. */
  private static final long LEAST_LOST_TIME = 10 * MILLI;

  /** The shortest time between two alarms: see {@link #alarmAt}. */
  private static final long ALARM_GAP = 100 * MILLI;

  /**
   * A <i>run</i>: the failures in a row of this process. Each class with a rule of its own has a
   * separate run, and all other failures share one. A success ends all runs.
   */
  static final class Run {
    long began;
    long failures;

    /** How many of the failures were not sampled. */
    long unsampled;
  }

  /**
   * Calls that are counted together: one call, or many successes from the lane.
   *
   * @param origin the origin of all these calls
   * @param permit the id of a probe's permit, or ""
   * @param wasSlow whether the call has already been counted as slow
   * @param count the number of calls
   */
  private record Calls(Origin origin, String permit, boolean wasSlow, long count) {}

  public final Outcomes outcomes = new Outcomes();

  /** The runs by the class of their rule. The key "" is for failures without such a rule. */
  final Map<String, Run> runs = new HashMap<>();

  /** Whether the next success causes an early report, to tell that the failures have ended. */
  boolean reportNextSuccess;

  /**
   * When the next <i>alarm</i> is due. An alarm is a regular report that is sent before its time,
   * because the calls of this process alone reach the policy's failure rate.
   */
  long alarmAt = NEVER;

  private final GateState gate;
  private final Lane lane;
  private final Load load;
  private final Probes probes;
  private final OfflineCalls offlineCalls;

  /** The recent calls and failures of this process, which decide about an alarm. */
  private final RateWindow ownRate = new RateWindow();

  /**
   * Which requests {@link #hurry} has made since the last report. Each combination of its two
   * arguments has one bit.
   */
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
   * Returns the fraction of successes, from 0 to 1, that must take the lock instead of the lane. It
   * is 1 while any success can cause a report or end a run. Otherwise only sampled successes need
   * the lock.
   */
  double lockedShare() {
    Reporting report = gate.report;
    RateWindow window = gate.breaker == null ? ownRate : gate.breaker.window;
    // `everyCalls` is set if the node wants a report after a number of calls. `isHigh` says that so
    // many calls have failed that even a success can complete the rule for the failure rate.
    if (reportNextSuccess
        || !runs.isEmpty()
        || report.everyCalls() < Long.MAX_VALUE
        || window.isHigh(gate.view.offline)) {
      return 1;
    }
    // The view states the fraction to sample, and the node caps it for the whole client.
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
      // `offlineCalls` counts successes after an offline probe, to tell the cluster of the
      // recovery.
      offlineCalls.addSuccesses(count);
      countResult(new Calls(lane.origin, "", false, count), null, 1, time);
    }
  }

  void countRejection() {
    // `old` is the item for outcomes that count only in the totals.
    outcomes.old().summary.rejected++;
    dropIfClosed(1);
  }

  /** Gives an unused permit back, by reporting it as ignored. */
  public void returnPermit(Origin origin, String permit) {
    if (!permit.isEmpty()) {
      record(new Calls(origin, permit, false, 1), Kind.IGNORED, null, Clock.read());
    }
  }

  /**
   * Counts a running call as <i>slow</i>, because it has run for longer than the policy allows. It
   * does nothing if the call has ended, or was counted as slow before.
   */
  public void onSlow(CallState ticket, long now) {
    if (!(ticket.probe && wasInterrupted(ticket)) && ticket.becomeSlow()) {
      countSlow(ticket, now);
    }
  }

  /**
   * Counts the end of a call, and opens or closes the offline breaker if the call was its probe.
   * Returns the outcome as it has counted, which can be "ignored" in place of the given one.
   *
   * @param countedSlow whether the call was counted as slow while it ran
   * @param failure the description of the failure, or null if the call has not failed
   * @param draw a random number from 0 to 1. The call is sampled if this is below the fraction to
   *     sample
   */
  public Outcome end(
      CallState ticket,
      boolean countedSlow,
      Outcome outcome,
      @Nullable Cause failure,
      double draw,
      long now) {
    if (ticket.probe) {
      // Other calls can be waiting for this probe. If its end is reported, they wait for the answer
      // too.
      probes.onEnd(ticket, outcome, !ticket.permit.isEmpty() && !countedSlow, now);
    }
    // A probe is spoilt if the process had a long stall while it ran. It is then ignored.
    boolean spoilt = ticket.probe && wasInterrupted(ticket);
    boolean wasSlow = countedSlow || (!spoilt && ticket.isSlow(now));
    if (wasSlow && !countedSlow) {
      countSlow(ticket, now);
    }
    // Outcomes that have waited too long now count only in the totals.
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
    // `onFailed` tells the call inside which this one ran, if any. `offlineCalls` remembers what
    // calls have shown without the cluster, to report a recovery later.
    if (failure != null) {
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
    if (breaker != null && isLocalProbe && failure != null) {
      View.Rules rules = gate.view.offline;
      // An `inherited` opening was not caused by the breaker's own count of failures, but for
      // example by the cluster. A whole further open time can then be far too long. So the breaker
      // probes when `gate.own` would, the model of a breaker that sees only this process's calls.
      long until = breaker.inherited ? gate.own.retryAt(rules, now) : now + rules.open();
      breaker.open(failure.reason(), until);
    } else if (breaker != null && failure == null && breaker.period.equals(ticket.period)) {
      // Equal markers in `period` mean that the call is a probe of this half-open period. A probe
      // that hangs is replaced by another one after 30 s. If the first one succeeds after all, it
      // still closes the breaker.
      breaker.close();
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
    // `resumedAt` is the end of the last stall of 3 s or more.
    return Math.max(Math.max(recoveredAt, gate.context.stalls.resumedAt), now - age);
  }

  /**
   * Removes the waiting outcomes, and returns them as the items of a report. For an adaptive
   * circuit, each item also gets the load: how many calls run, and how long they take.
   */
  public List<Taken> take(boolean regular, long now) {
    requests = 0;
    outcomes.expire(oldBefore(now));
    // The failures of a hold and the ended probes leave with this report. Its answer ends the hold,
    // and the wait of other calls for those probes.
    if (gate.hold != null) {
      gate.hold.sent = true;
    }
    probes.onSent();
    List<Taken> items = outcomes.take(gate.report, gate.view.generation, regular);
    double share = Math.max(Math.min(gate.report.share(), gate.context.pace.maxShare), 0);
    Json state = gate.report.load() ? load.state(share, now) : null;
    items.forEach(taken -> taken.item().put("load", state));
    offlineCalls.addTo(items);
    return items;
  }

  /** Forgets the calls so far, so that they count for no rate. */
  void forgetCalls() {
    // `period` has the calls since the last regular report.
    outcomes.period = new Item();
    ownRate.clear();
    quietUntil = 0;
  }

  /** Asks for the report of an alarm, if one is due. */
  void ringAlarm(long now) {
    if (now >= alarmAt) {
      alarmAt = NEVER;
      quietUntil = now + ALARM_GAP;
      hurry(false, true);
    }
  }

  /**
   * Describes a call for counting. After a long stall, a call without a permit gets generation 0.
   */
  private Calls callOf(CallState ticket, boolean wasSlow) {
    boolean old = ticket.permit.isEmpty() && wasInterrupted(ticket);
    return new Calls(old ? Origin.TOTALS : ticket.origin, ticket.permit, wasSlow, 1);
  }

  /**
   * Returns whether the process had a <i>long stall</i>, of 3 s or more, during the call. Such a
   * call says nothing about the dependency. A <i>standalone</i> client, which is set to work
   * without any cluster, does not apply this rule.
   */
  private boolean wasInterrupted(CallState ticket) {
    return !gate.context.status.standalone && ticket.began < gate.context.stalls.resumedAt;
  }

  /**
   * Returns whether a failure is ignored. That is so if the policy ignores its class. A timeout is
   * also ignored if the wait for admission took over a tenth of the whole time, or the lost time
   * over half.
   */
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

  private void countSlow(CallState ticket, long now) {
    outcomes.expire(oldBefore(now));
    record(callOf(ticket, false), Kind.SLOW, null, now);
    if (gate.report.slowCalls()) {
      hurry(false, false);
    }
  }

  /**
   * Counts successes or a failure. Also asks for an early report if the node wants one, and checks
   * whether this process alone has now met a rule of the policy.
   */
  private void countResult(Calls calls, @Nullable Cause failure, double draw, long now) {
    Reporting report = gate.report;
    Kind kind = failure == null ? Kind.SUCCESSES : Kind.FAILURES;
    double share =
        Math.min(report.share(), gate.context.pace.maxShare)
            * (failure == null ? 1 : report.failureFactor());
    boolean sampled = !report.samples() || !calls.permit.isEmpty() || draw < share;
    Item item = record(calls, kind, failure, now);
    item.sampled.add(kind, sampled ? calls.count : 0, "");
    // The dependency has said when to retry, and the cluster wants that at once. An item states
    // only its last failure's time, so `complete` keeps later outcomes out of this one.
    if (failure != null && failure.retryAfter() != null && report.retryAfter()) {
      item.complete = true;
      hurry(false, false);
    }
    // `gate.own` models a breaker that sees only this process's calls, and rejects none. It times
    // the probes of the offline breaker, and a success resets it.
    if (failure == null) {
      gate.own.close();
    } else {
      gate.own.add(calls.count, true, gate.view.offline, now);
    }
    // The rest is only for ordinary calls that can change the state: those of the current
    // generation, and those that were admitted before the first view.
    boolean current = calls.origin.equals(gate.origin());
    if (!calls.permit.isEmpty() || !(current || calls.origin.generation() < 0)) {
      return;
    }
    // Report at once if the node wants this outcome. A call that is only sampled gets a report that
    // a busy node may delay.
    if (failure == null ? reportNextSuccess : report.failures()) {
      hurry(false, false);
    } else if (sampled && report.samples()) {
      hurry(true, false);
    }
    if (failure == null) {
      reportNextSuccess = false;
      runs.clear();
    } else {
      // The cluster must learn at once when the failures end. With sampling, the sampled successes
      // tell it that.
      reportNextSuccess |= report.failures() && !report.samples();
      extendRun(item, failure, sampled, now);
    }
    // The rest is for a policy with a failure rate. Each `add` returns whether that rate is
    // reached.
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
   * Adds a failure to its run, and acts if the run is now long enough to open the circuit. If the
   * offline breaker decides, it opens. Otherwise the client reports at once and begins a hold,
   * unless it is set to allow all calls without the cluster.
   *
   * <p>The cluster counts only sampled failures, so it could miss this run. If the failures came
   * very fast, they therefore all count as sampled. The node says how fast: with 3 ms for each
   * failure, a run of 5 must take at most 5 * 3 = 15 ms.
   */
  private void extendRun(Item item, Cause failure, boolean sampled, long now) {
    View view = gate.view;
    OfflineBreaker breaker = gate.breaker;
    Settings settings = gate.context.settings;
    item.rule = view.ruleFor(failure);
    Run run = runs.computeIfAbsent(item.rule, rule -> new Run());
    run.began = run.failures++ == 0 ? now : run.began;
    run.unsampled += sampled ? 0 : 1;
    // A rule for a class has its own length of a run, `holdAfter`. Other failures have one length
    // for the offline breaker, and one for a hold.
    View.ClassRule rule = view.classes.get(item.rule);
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
      hurry(false, false);
      if (settings.onUnreachable == OfflineChoice.ALLOW) {
        runs.clear();
      } else {
        gate.hold = new Hold(now + settings.acquireTimeout, failure.reason());
        // The model opens too. If the offline breaker takes over from this hold, the model says
        // when it probes.
        gate.own.open(view.offline, now);
      }
    }
  }

  /**
   * Adds outcomes to their item, and returns that item. Asks for a report after a probe, and after
   * as many calls as the node allows between two regular reports.
   */
  private Item record(Calls calls, Kind kind, @Nullable Cause failure, long now) {
    GateContext context = gate.context;
    Reporting report = gate.report;
    // The generations of a cluster that another one has replaced mean nothing to the new one.
    String cluster = calls.origin.cluster();
    long generation =
        cluster.isEmpty() || cluster.equals(context.clusterId) ? calls.origin.generation() : 0;
    // Each change of the generation begins a new item, and only 128 items can wait. So calls of
    // earlier generations all go into the item for the totals. The exceptions are a probe, and a
    // failure with a time to retry.
    boolean late =
        generation == 0
            || (generation > 0
                && generation < gate.view.generation
                && (failure == null || failure.retryAfter() == null));
    // A client is alone if it is closed, or has no cluster at all. Its outcomes are never reported.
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
      hurry(false, false);
    } else if ((report.rates() || report.everyCalls() < Long.MAX_VALUE)
        && generation > 0
        && generation == gate.view.generation) {
      // `period` has the calls since the last regular report, from which the cluster computes
      // rates.
      Item period = outcomes.period;
      period.add(kind, calls.count, null, calls.wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls() >= report.everyCalls()) {
        hurry(false, true);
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
   * Asks for a report before the next regular one is due, unless an equal request already waits.
   * Each request takes a lock that all circuits share, so a burst of failures should make only one.
   *
   * @param canWait whether a busy node may delay the report for a moment
   * @param regular whether the report counts as a regular one, from which the cluster computes
   *     rates
   */
  private void hurry(boolean canWait, boolean regular) {
    int request = 1 << ((canWait ? 1 : 0) + (regular ? 2 : 0));
    if ((requests & request) == 0 && !gate.context.status.isAlone()) {
      requests |= request;
      gate.context.uplink.report(gate.name, canWait, regular);
    }
  }
}

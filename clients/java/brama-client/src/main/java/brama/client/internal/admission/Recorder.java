package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import brama.client.ClientBuilder.Unreachable;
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
import brama.client.internal.base.Settings;
import brama.client.internal.outcome.Cause;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Counts the end of each call, and decides when the cluster must learn of it. Needs the lock of the
 * circuit's {@link Gate}.
 *
 * <p>One request for each call would overload the cluster, but a failure must reach it quickly. So
 * most outcomes wait for the <i>regular report</i>, about once a second. An outcome that can change
 * a decision causes an <i>early report</i> at once. The node says which outcomes these are. For
 * example, 500 successes in a second cause one report, and a failure after them can cause another
 * at once.
 *
 * <p>In a large fleet, stray failures would seem to come in a row if only they were reported early.
 * There the node asks the client to <i>sample</i> a random share of its calls, such as 1 %, both
 * successes and failures. Sampled calls are reported early, and only they count for failures in a
 * row.
 *
 * <p>A timeout is not the dependency's fault if this process has used up the time. <i>Lost time</i>
 * is the call's wait for admission, plus the <i>stalls</i> in which the process did not run. For
 * example, a call that times out after 2 s counts as a failure after a stall of 300 ms, and is
 * ignored after one of 1.2 s.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>ticket: an admitted call, with what is needed to count its end.
 *   <li>item: the part of a report that has outcomes of one circuit and one generation.
 *   <li>generation: a number that the cluster raises when a circuit changes its state or stops the
 *       fleet. A call belongs to the generation that has admitted it.
 *   <li>totals: the counts of all calls of a circuit. An outcome that is reported with generation 0
 *       counts only there, and cannot change the state.
 *   <li>origin: the cluster and the generation of the view that has admitted a call.
 *   <li>lane: the fast path on which the calls of a healthy circuit take no lock.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>run: the failures in a row of this process.
 *   <li>hold: calls wait for the cluster's answer, because this process has just reported failures
 *       that can open the circuit.
 *   <li>offline breaker: the breaker in this process that decides while the cluster cannot, or
 *       during a suspension.
 * </ul>
 *
 * <p>See "When to report" in docs/internals/protocol.md.
 */
public final class Recorder {
  private static final long LEAST_LOST_TIME = 10 * MILLI;
  private static final long ALARM_GAP = 100 * MILLI;

  /** Consecutive failures of this process that count for one rule. */
  static final class Run {
    long began;
    long failures;
    long unsampled;
  }

  /** A number of calls with equal origin and permit. */
  private record Calls(Origin origin, String permit, boolean wasSlow, long count) {}

  public final Outcomes outcomes = new Outcomes();
  final Map<String, Run> runs = new HashMap<>();
  boolean reportNextSuccess;

  /**
   * When the next report is due because the calls of this process reach the policy's failure rate.
   * Such reports are at least 100 ms apart.
   */
  long alarmAt = NEVER;

  private final Gate gate;
  private final RateWindow ownRate = new RateWindow();

  /** A bit for each kind of report that was asked for since the last one. */
  private int requests;

  private long quietUntil;
  private long recoveredAt = -NEVER;

  Recorder(Gate gate) {
    this.gate = gate;
  }

  long failureCount() {
    long most = 0;
    for (Run run : runs.values()) {
      most = Math.max(most, run.failures);
    }
    return most;
  }

  /**
   * Returns the share of the successes that must take the lock instead of the lane, because they
   * can cause a report or end a run.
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
    long count = gate.lane.take();
    if (count > 0) {
      // The successes are from after the last tick, and so perhaps from before a standstill.
      long time = Math.max(Math.min(gate.context.stalls.tickedAt, Clock.read()), recoveredAt);
      outcomes.expire(oldBefore(time));
      gate.offlineCalls.addSuccesses(count);
      countResult(new Calls(gate.lane.origin, "", false, count), null, 1, time);
    }
  }

  void countRejection() {
    outcomes.old().summary.rejected++;
    dropIfClosed(1);
  }

  /** Gives an unused permit back, by reporting it as ignored. */
  public void returnPermit(Origin origin, String permit) {
    if (!permit.isEmpty()) {
      record(new Calls(origin, permit, false, 1), Kind.IGNORED, null, Clock.read());
    }
  }

  public void onSlow(Ticket ticket, long now) {
    if (!(ticket.probe && wasInterrupted(ticket)) && ticket.becomeSlow()) {
      countSlow(ticket, now);
    }
  }

  /**
   * Counts the end of a call, and returns its outcome. The call is sampled if {@code draw} is low.
   */
  public Outcome end(
      Ticket ticket,
      boolean countedSlow,
      Outcome outcome,
      @Nullable Cause failure,
      double draw,
      long now) {
    if (ticket.probe) {
      gate.probes.onEnd(ticket, outcome, !ticket.permit.isEmpty() && !countedSlow, now);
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
        breaker.freeSlot();
      }
      if (!wasSlow) {
        record(call, Kind.IGNORED, null, now);
      }
      return Outcome.IGNORED;
    }
    if (failure != null) {
      ticket.onFailed(now);
      gate.offlineCalls.onFailure(now);
    } else if (!wasSlow) {
      gate.offlineCalls.onSuccess(ticket, now);
    }
    if (!wasSlow || ticket.permit.isEmpty()) {
      countResult(call, failure, draw, now);
    }
    if (breaker != null && isLocalProbe && failure != null) {
      View.Rules rules = gate.view.offline;
      long until = breaker.inherited ? gate.own.retryAt(rules, now) : now + rules.open();
      breaker.open(failure.reason(), until);
    } else if (breaker != null && failure == null && breaker.period.equals(ticket.period)) {
      // A success counts even if another probe has replaced this one.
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
    return Math.max(Math.max(recoveredAt, gate.context.stalls.resumedAt), now - age);
  }

  /** Removes the outcomes for a report. */
  public List<Taken> take(boolean regular, long now) {
    requests = 0;
    outcomes.expire(oldBefore(now));
    if (gate.hold != null) {
      gate.hold.sent = true;
    }
    gate.probes.onSent();
    List<Taken> items = outcomes.take(gate.report, gate.view.generation, regular);
    double share = Math.max(Math.min(gate.report.share(), gate.context.pace.maxShare), 0);
    Json load = gate.report.load() ? gate.load.state(share, now) : null;
    items.forEach(taken -> taken.item().put("load", load));
    gate.offlineCalls.addTo(items);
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
      hurry(false, true);
    }
  }

  private Calls callOf(Ticket ticket, boolean wasSlow) {
    boolean old = ticket.permit.isEmpty() && wasInterrupted(ticket);
    return new Calls(old ? Origin.TOTALS : ticket.origin, ticket.permit, wasSlow, 1);
  }

  /**
   * Returns whether the process has stood still during the call, which then says nothing about the
   * dependency.
   */
  private boolean wasInterrupted(Ticket ticket) {
    return !gate.context.status.standalone && ticket.began < gate.context.stalls.resumedAt;
  }

  /** Returns whether the policy ignores the failure, or it is a timeout that lost time explains. */
  private boolean ignores(Ticket ticket, Cause failure, long now) {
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

  private void countSlow(Ticket ticket, long now) {
    outcomes.expire(oldBefore(now));
    record(callOf(ticket, false), Kind.SLOW, null, now);
    if (gate.report.slowCalls()) {
      hurry(false, false);
    }
  }

  private void countResult(Calls calls, @Nullable Cause failure, double draw, long now) {
    Reporting report = gate.report;
    Kind kind = failure == null ? Kind.SUCCESSES : Kind.FAILURES;
    double share =
        Math.min(report.share(), gate.context.pace.maxShare)
            * (failure == null ? 1 : report.failureFactor());
    boolean sampled = !report.samples() || !calls.permit.isEmpty() || draw < share;
    Item item = record(calls, kind, failure, now);
    item.sampled.add(kind, sampled ? calls.count : 0, "");
    if (failure != null && failure.retryAfter() != null && report.retryAfter()) {
      item.complete = true;
      hurry(false, false);
    }
    if (failure == null) {
      gate.own.close();
    } else {
      gate.own.add(calls.count, true, gate.view.offline, now);
    }
    boolean current = calls.origin.equals(gate.origin());
    if (!calls.permit.isEmpty() || !(current || calls.origin.generation() < 0)) {
      return;
    }
    if (failure == null ? reportNextSuccess : report.failures()) {
      hurry(false, false);
    } else if (sampled && report.samples()) {
      hurry(true, false);
    }
    if (failure == null) {
      reportNextSuccess = false;
      runs.clear();
    } else {
      reportNextSuccess |= report.failures() && !report.samples();
      extendRun(item, failure, sampled, now);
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
   * Adds a failure to its run. At the policy's limit, that opens the offline breaker if it decides,
   * and otherwise begins a hold. If the failures came in a fast burst, all count as sampled.
   */
  private void extendRun(Item item, Cause failure, boolean sampled, long now) {
    View view = gate.view;
    OfflineBreaker breaker = gate.breaker;
    Settings settings = gate.context.settings;
    item.rule = view.ruleFor(failure);
    Run run = runs.computeIfAbsent(item.rule, rule -> new Run());
    run.began = run.failures++ == 0 ? now : run.began;
    run.unsampled += sampled ? 0 : 1;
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
      if (settings.onUnreachable == Unreachable.ALLOW) {
        runs.clear();
      } else {
        gate.hold = new Hold(now + settings.acquireTimeout, failure.reason());
        gate.own.open(view.offline, now);
      }
    }
  }

  /** Adds outcomes to their item, and returns it. */
  private Item record(Calls calls, Kind kind, @Nullable Cause failure, long now) {
    GateContext context = gate.context;
    Reporting report = gate.report;
    String cluster = calls.origin.cluster();
    long generation =
        cluster.isEmpty() || cluster.equals(context.clusterId) ? calls.origin.generation() : 0;
    // Otherwise late calls between current ones would use up the items.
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
      hurry(false, false);
    } else if ((report.rates() || report.everyCalls() < Long.MAX_VALUE)
        && generation > 0
        && generation == gate.view.generation) {
      Item period = outcomes.period;
      period.add(kind, calls.count, null, calls.wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls() >= report.everyCalls()) {
        hurry(false, true);
      }
    }
    return item;
  }

  private void dropIfClosed(long count) {
    if (gate.context.status.closed && !gate.context.status.standalone) {
      outcomes.take(gate.report, 0, false);
      gate.context.status.drop(count, "the client is closed");
    }
  }

  /**
   * Asks for an early report, unless an equal request waits. So a burst of failures takes the
   * session's lock, which all circuits share, only once.
   */
  private void hurry(boolean canWait, boolean regular) {
    int request = 1 << ((canWait ? 1 : 0) + (regular ? 2 : 0));
    if ((requests & request) == 0 && !gate.context.status.isAlone()) {
      requests |= request;
      gate.context.uplink.report(gate, canWait, regular);
    }
  }
}

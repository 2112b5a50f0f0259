/**
 * Counts the outcomes of one circuit's calls, and says when to report them.
 *
 * A report for each call would overload the cluster, and a report each second would open a circuit
 * late. So most outcomes wait for a *regular* report, about once a second. An outcome that can
 * change a decision causes an *early* report. For example, 100 successes cause no request. The
 * failure after them is reported at once, together with them. So is the next success, because it
 * ends the consecutive failures.
 *
 * The recorder also acts on this client's own failures: it begins a hold, and opens and closes the
 * offline breaker. And it ignores a timeout for which this process is to blame, by a wait for
 * admission or by a stall.
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
 *   them.
 * - A *generation* is a number that rises with each change of the circuit's state. A call belongs
 *   to the generation that has admitted it, and only calls of the current one can change the state.
 * - The *totals* are the circuit's statistics. An outcome that is reported with generation 0 counts
 *   only there, and changes no state.
 * - A *ticket* is the record of an admission, with which the end of the call is counted.
 * - An *item* is one entry of a report to the cluster. It sums up calls of one circuit and one
 *   generation.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *run* is a sequence of consecutive failures of this client that one rule of the policy
 *   counts.
 * - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
 *   enough to open the circuit.
 * - A *sampled* call is one of a random share that the client reports at once. In a large fleet,
 *   only these count for the rule about consecutive failures.
 * - The *offline breaker* is a circuit breaker in this process. It decides while the cluster
 *   cannot, and during a suspension, in which the cluster stops this client alone.
 * - A *stall* is a time in which the process did not run, as in a long garbage collection.
 *
 * Times are in milliseconds. See "Report" in docs/internals/protocol.md.
 */

import type { Outcome } from "../base/hooks.js";
import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import type { GateContext } from "./context.js";
import { Load } from "./load.js";
import type { OfflineBreaker } from "./offline-breaker.js";
import { OfflineCalls } from "./offline-calls.js";
import { Item, type Kind, Outcomes, type Taken } from "./outcomes.js";
import { RateAlarm } from "./rate-alarm.js";
import { SlowCalls } from "./slow-calls.js";
import type { CircuitState } from "./state.js";
import type { Ticket } from "./ticket.js";

/** A shorter wait or stall excuses no timeout. */
const LOST_TIME = 10;
/**
 * A timeout is ignored if the wait took over a tenth of the call's whole time, or the wait and the
 * stalls together over half of it.
 */
const WAIT_PART = 0.1;
const STALL_PART = 0.5;

const CLOSED = "the client is closed";

/** The kind of report that the recorder asks for before its time. */
export interface Urgency {
  /** Only sampled calls cause the report, so a busy node may delay it for a moment. */
  readonly canWait?: boolean;
  /** The report counts as a regular one. Only those state the calls for failure rates. */
  readonly regular?: boolean;
}

export class Recorder {
  readonly outcomes = new Outcomes();
  readonly load = new Load();
  readonly offline = new OfflineCalls();
  reportNextSuccess = false;
  /** The calls that have succeeded in this process. */
  successes = 0;
  /** When a probe of the offline breaker last succeeded. Earlier failures are out of date. */
  private recoveredAt = -Infinity;
  private readonly slowCalls: SlowCalls;
  private readonly rateAlarm = new RateAlarm(() => this.hurry({ regular: true }));

  constructor(
    private readonly context: GateContext,
    private readonly state: CircuitState,
    private readonly hurry: (urgency?: Urgency) => void,
  ) {
    this.slowCalls = new SlowCalls(context.clock, (ticket, now) => this.countSlow(ticket, now));
  }

  begin(ticket: Ticket): void {
    const { clock } = this.context;
    const { slow } = this.state.view;
    ticket.running = true;
    ticket.stalledBefore = clock.stalls.total;
    ticket.successesBefore = this.successes;
    clock.stalls.beginCall();
    if (this.state.report.load) this.load.begin(ticket);
    if (slow) this.slowCalls.add(ticket, slow);
  }

  /**
   * Call this after the call's own code has run. If that code has blocked the event loop, the time
   * does not count as a stall for this call.
   */
  excuseBlocking(ticket: Ticket): void {
    ticket.stalledBefore += this.context.clock.blocked();
  }

  countRejection(): void {
    this.outcomes.old.summary.rejected++;
    if (this.context.closed) this.context.drop(1, CLOSED);
  }

  /** Counts the end of a call, and returns the outcome as which it has counted. */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    const { state, context } = this;
    const now = (ticket.endedAt = context.clock.now());
    const failure = typeof outcome === "string" ? undefined : outcome;
    if (ticket.running) context.clock.stalls.endCall();
    ticket.running = false;
    if (outcome === "success") this.successes++;
    this.load.end(ticket, outcome);
    if (context.closed) context.drop(1, CLOSED);
    this.outcomes.expire(this.oldBefore(now));
    this.slowCalls.remove(ticket, now);
    const ignored = failure ? this.ignores(ticket, failure) : outcome === "ignored";
    if (ignored || (ticket.probes && this.wasInterrupted(ticket))) {
      if (state.breaker?.probe === ticket) state.breaker.probe = undefined;
      if (!ticket.wasSlow) this.record(ticket, "ignored", now);
      return "ignored";
    }
    if (!(ticket.wasSlow && ticket.permit)) {
      this.countResult(ticket, failure, now);
      if (state.breaker) state.at(now);
    }
    return failure ? "failure" : "success";
  }

  /** Outcomes from before this time must not open the circuit. */
  oldBefore(now: number): number {
    const { view, report } = this.state;
    const age = Math.max(view.offline.window, 2 * Math.min(this.context.reportInterval, report.every));
    return Math.max(this.recoveredAt, this.context.clock.stalls.resumedAt, now - age);
  }

  /** Removes the outcomes for a report. */
  take(name: wire.Name, regular: boolean): Taken[] {
    const { state, outcomes } = this;
    outcomes.expire(this.oldBefore(this.context.clock.now()));
    if (state.hold) state.hold.sent = true;
    state.probes.onSent();
    const taken = outcomes.take(name, state.report, state.view.generation, regular);
    taken.unshift(...this.offline.take(name, this.context.clock.now()));
    if (state.report.load) {
      const share = Math.min(state.report.share ?? 0, this.context.maxShare);
      const load = this.load.state(share, this.context.clock.now());
      for (const { item } of taken) item.load = load;
    }
    return taken;
  }

  /**
   * Handles a current view. If calls ran while the client decided alone, it may report them now.
   */
  onOnline(): void {
    this.offline.onOnline(this.state.view);
    if (this.offline.isDue) this.hurry();
  }

  /** The calls so far no longer count for a rate. */
  forgetCalls(): void {
    this.outcomes.period = new Item(0);
    this.rateAlarm.clear();
  }

  /**
   * Whether the policy ignores the failure's class, or it is a timeout that this process caused.
   */
  private ignores(ticket: Ticket, { errorClass, isTimeout }: Failure): boolean {
    if (this.state.view.classes.ignores(errorClass)) return true;
    const lost = ticket.waited + this.context.clock.stalls.total - ticket.stalledBefore;
    const whole = ticket.waited + ticket.endedAt - ticket.began;
    const exceeds = (time: number, part: number): boolean => time >= LOST_TIME && time > part * whole;
    return isTimeout && (exceeds(ticket.waited, WAIT_PART) || exceeds(lost, STALL_PART));
  }

  /** A call during which the process stood still says nothing about the dependency. */
  private wasInterrupted(ticket: Ticket): boolean {
    return ticket.began < this.context.clock.stalls.resumedAt;
  }

  /** Counts a success or a failure, and asks for an early report if the view wants one. */
  private countResult(ticket: Ticket, failure: Failure | undefined, now: number): void {
    const { state } = this;
    const { report, view } = state;
    const kind = failure ? "failures" : "successes";
    const share = Math.min(report.share ?? 0, this.context.maxShare) * (failure ? report.failureFactor : 1);
    const sampled = report.share === undefined || ticket.permit !== "" || Math.random() < share;
    const item = this.record(ticket, kind, now, failure);
    if (sampled) item.sampled.add(kind, 1);
    if (failure?.retryAfter && report.retryAfter) {
      item.complete = true;
      this.hurry();
    }
    const breaker = state.offlineBreaker(now);
    if (failure) state.own.add(1, true, view.offline, now);
    else state.own.close();
    if (this.offline.isDue || (breaker && !state.suspended && state.isCutOff(now))) {
      if (failure) this.offline.onFailure(now);
      else if (ticket.probes && ticket.probes === breaker?.probes) this.offline.probeBegan = ticket.began;
      if (!failure && !ticket.wasSlow) this.offline.onSuccess();
    }
    // The success of an offline probe counts even if it took so long that another one may run.
    if (breaker && (failure ? breaker.probe === ticket : breaker.probes === ticket.probes)) {
      this.endOfflineProbe(breaker, failure, now);
    }
    const current = ticket.generation === view.generation && ticket.cluster === state.cluster;
    if (ticket.permit || !(current || ticket.generation === undefined) || this.wasInterrupted(ticket)) return;

    if (failure ? report.failures : this.reportNextSuccess) this.hurry();
    else if (sampled && report.share !== undefined) this.hurry({ canWait: true });
    if (failure) {
      this.reportNextSuccess ||= report.failures && report.share === undefined;
      this.extendRun(item, failure, sampled, now);
    } else {
      this.reportNextSuccess = false;
      if (state.runs.size > 0) state.runs.clear();
    }
    if (!view.offline.rate) return;
    if (report.rates && current && !this.context.alone) this.rateAlarm.add(!!failure, view.offline, now);
    if (breaker?.state === "closed" && breaker.window.add(!!failure, view.offline, now)) {
      breaker.enter("open", failure?.reason ?? "too many calls fail", now + view.offline.open);
    }
  }

  /** Adds a failure to its run. A full run opens the offline breaker, or begins a hold. */
  private extendRun(item: Item, failure: Failure, sampled: boolean, now: number): void {
    const { state } = this;
    const { view, breaker, runs } = state;
    const { settings } = this.context;
    const rule = (item.rule = view.classes.ruleOf(failure.errorClass));
    const run = runs.get(rule) ?? { began: now, failures: 0, unsampled: 0 };
    runs.set(rule, run);
    run.failures++;
    if (!sampled) run.unsampled++;
    const limit = view.classes.get(rule)?.holdAfter ?? (breaker ? view.offline.failures : view.holdAfter);
    if (run.failures < limit || state.heard.forcing(now)) return;
    if (breaker) {
      if (breaker.state === "closed") breaker.enter("open", failure.reason, now + view.offline.open);
    } else if (!state.hold) {
      // Failures that come this fast are no stray ones, so they all count as sampled.
      if (now - run.began <= limit * state.report.burst) item.sampled.add("failures", run.unsampled);
      this.hurry();
      if (settings.onUnreachable === "allow") return runs.clear();
      state.hold = { until: now + settings.acquireTimeout, reason: failure.reason, sent: false };
      state.own.open(view.offline, now);
    }
  }

  private endOfflineProbe(breaker: OfflineBreaker, failure: Failure | undefined, now: number): void {
    const { state } = this;
    if (failure) {
      const rules = state.view.offline;
      const until = breaker.inherited ? state.own.retryAt(rules, now) : now + rules.open;
      breaker.enter("open", failure.reason, until);
    } else {
      breaker.enter("closed");
      state.runs.clear();
      state.suspended = false;
      this.recoveredAt = now;
    }
  }

  /** Adds an outcome to the item to which it belongs, and returns that item. */
  private record(ticket: Ticket, kind: Kind, now: number, failure?: Failure): Item {
    const { context, outcomes } = this;
    const { view, report } = this.state;
    const { permit, wasSlow } = ticket;
    const foreign = ticket.cluster !== "" && ticket.cluster !== context.cluster;
    const generation = foreign || (!permit && this.wasInterrupted(ticket)) ? 0 : ticket.generation;
    // Otherwise late calls between current ones would use up the items.
    const late = generation !== undefined && generation < (view.generation ?? 1);
    const item =
      context.alone || (late && !permit && !(generation && failure?.retryAfter))
        ? outcomes.old
        : outcomes.itemFor(
            generation,
            permit,
            failure && view.classes.ruleOf(failure.errorClass),
            now,
            failure,
          );
    item.add(kind, failure, wasSlow);
    if (failure?.facts) outcomes.addFacts(item, failure, report.load ? now - ticket.began : undefined);
    // Without a cluster, no report would ever take the text away.
    if (context.alone) item.failure = undefined;
    if (permit) {
      this.hurry();
    } else if (report.needsPeriod && generation && generation === view.generation) {
      const { period } = outcomes;
      period.add(kind, failure, wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls >= report.everyCalls) this.hurry({ regular: true });
    }
    return item;
  }

  private countSlow(ticket: Ticket, now: number): void {
    if (ticket.permit && this.wasInterrupted(ticket)) return;
    this.outcomes.expire(this.oldBefore(now));
    this.record(ticket, "slow", now);
    ticket.wasSlow = true;
    if (this.state.report.slowCalls) this.hurry();
  }
}

/**
 * Counts the outcomes of one circuit, and asks for reports: "Report" in docs/internals/protocol.md.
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

/** Less lost time than this excuses no timeout. */
const LOST_TIME = 10;
/** A timeout is excused if the wait, or the wait and the stalls, exceed this part of the call. */
const WAIT_PART = 0.1;
const STALL_PART = 0.5;

const CLOSED = "the client is closed";

export interface Urgency {
  /** Only a share of sampled calls causes the report. */
  readonly canWait?: boolean;
  /** The report has the samples of the rates. */
  readonly regular?: boolean;
}

export class Recorder {
  readonly outcomes = new Outcomes();
  readonly load = new Load();
  readonly offline = new OfflineCalls();
  reportNextSuccess = false;
  /** The calls that have succeeded in this process. */
  successes = 0;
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

  /** The code of the call has just run. The time for which it has blocked is no stall for it. */
  excuseBlocking(ticket: Ticket): void {
    ticket.stalledBefore += this.context.clock.blocked();
  }

  countRejection(): void {
    this.outcomes.old.summary.rejected++;
    if (this.context.closed) this.context.drop(1, CLOSED);
  }

  /** Counts the end of a call, and says as what. */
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

  /** The view is current, perhaps after a time offline. */
  onOnline(): void {
    this.offline.onOnline(this.state.view);
    if (this.offline.isDue) this.hurry();
  }

  /** The calls so far no longer count for a rate. */
  forgetCalls(): void {
    this.outcomes.period = new Item(0);
    this.rateAlarm.clear();
  }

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
    // The success of a probe counts also after it has lost its slot.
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

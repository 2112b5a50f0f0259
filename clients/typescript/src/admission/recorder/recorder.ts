/**
 * Counts the outcomes of one circuit's calls, and says when to report them. It also acts on this
 * client's own failures: it begins a hold, and opens and closes the offline breaker. Times are in
 * milliseconds. See "When to report", "Sampling" and "Hold" in docs/internals/mechanisms.md.
 */

import type { Outcome } from "../../base/hooks.js";
import type * as wire from "../../base/wire.js";
import type { Failure } from "../../outcome/failure.js";
import { isClientErrorClass, isClientError } from "../../outcome/client-errors.js";
import type { GateContext } from "../context.js";
import { Load } from "../load.js";
import type { OfflineBreaker } from "../offline-breaker.js";
import { OfflineCalls } from "./offline-recorder.js";
import { Item, type Kind, Outcomes, type Taken } from "./outcomes.js";
import { RateAlarm } from "./rate-alarm.js";
import { SlowCalls } from "./slow-calls.js";
import type { CircuitState } from "../state.js";
import type { Ticket } from "../ticket.js";

/** A wait or a stall that is shorter than this never causes a timeout to be ignored. */
const LOST_TIME = 10;
/** A timeout is ignored if the wait for admission took over this fraction of the whole time. */
const WAIT_PART = 0.1;
/** A timeout is also ignored if that wait and the stalls together took over this fraction. */
const STALL_PART = 0.5;

/** A program that only returns queries must not stay half-open, so this probe in a row succeeds. */
const MAX_UNRUN_PROBES = 3;

const CLOSED = "the client is closed";

/** Describes a report that the recorder wants sent now. */
export interface Urgency {
  /** Only sampled calls cause the report, so a busy node may delay it for a moment. */
  readonly canWait?: boolean;
  /** The report counts as a regular one. The cluster computes failure rates only from those. */
  readonly regular?: boolean;
}

export class Recorder {
  readonly outcomes = new Outcomes();
  readonly load = new Load();
  readonly offline = new OfflineCalls();
  /** Whether the next success causes an early report. */
  reportNextSuccess = false;
  /** The calls that have succeeded in this process. */
  successes = 0;
  /** The admitted calls that have not ended. */
  running = 0;
  /** The probes in a row that have returned a query which has not run. */
  private unrunProbes = 0;
  /** When a probe of the offline breaker last succeeded. Earlier failures are out of date. */
  private recoveredAt = -Infinity;
  private readonly slowCalls: SlowCalls;
  private readonly rateAlarm = new RateAlarm(() => this.flushEarly({ regular: true }));

  constructor(
    private readonly context: GateContext,
    private readonly state: CircuitState,
    /** Asks the client's background task to send this circuit's outcomes now. */
    private readonly flushEarly: (urgency?: Urgency) => void,
  ) {
    this.slowCalls = new SlowCalls(context.clock, (ticket, now) => this.countSlow(ticket, now));
  }

  /** Begins to watch an admitted call. */
  begin(ticket: Ticket): void {
    const { clock } = this.context;
    const { slow } = this.state.view;
    ticket.running = true;
    ticket.stalledBefore = clock.stalls.total;
    ticket.successesBefore = this.successes;
    this.state.unanswered.begin(ticket);
    this.running++;
    clock.stalls.beginCall();
    if (this.state.report.load) this.load.begin(ticket);
    if (slow) this.slowCalls.add(ticket, slow);
  }

  /**
   * Keeps a call's own blocking code from counting as a stall. Use it right after the guarded code
   * has run. Otherwise a call that blocks the event loop until it times out would be ignored.
   */
  excuseBlocking(ticket: Ticket): void {
    ticket.stalledBefore += this.context.clock.blocked();
  }

  /** The outcome of a call that has returned a query which has not run. */
  outcomeOfQuery(ticket: Ticket): "success" | "ignored" {
    return (ticket.probes ?? this.state.stop) && ++this.unrunProbes >= MAX_UNRUN_PROBES
      ? "success"
      : "ignored";
  }

  countRejection(): void {
    this.outcomes.old.summary.rejected++;
    // A closed client sends no more reports, so it counts the outcome as lost.
    if (this.context.closed) this.context.drop(1, CLOSED);
  }

  /** Counts the end of a call, and returns the outcome as which it has counted. */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    const { state, context } = this;
    const now = (ticket.endedAt = context.clock.now());
    const failure = typeof outcome === "string" ? undefined : outcome;
    if (ticket.running) {
      context.clock.stalls.endCall();
      this.running--;
    }
    ticket.running = false;
    if (outcome === "success") this.successes++;
    if (outcome === "ignored") state.unanswered.onIgnored(ticket, now);
    else state.unanswered.onAnswer(ticket);
    this.load.end(ticket, outcome);
    if (context.closed) context.drop(1, CLOSED);
    this.outcomes.expire(this.oldBefore(now));
    this.slowCalls.remove(ticket, now);
    const ignored = failure ? this.ignores(ticket, failure) : outcome === "ignored";
    // Only a probe has `ticket.probes`. It is ignored if the process stood still while it ran.
    if (ignored || (ticket.probes && this.wasInterrupted(ticket))) {
      // An ignored probe of the offline breaker has shown nothing, so the next call may probe.
      if (state.breaker?.probe === ticket) state.breaker.probe = undefined;
      if (!ticket.wasSlow) this.record(ticket, "ignored", now);
      return "ignored";
    }
    // A slow probe with a permit was reported when it became slow, so its end does not count.
    if (!(ticket.wasSlow && ticket.permit)) {
      this.countResult(ticket, failure, now);
      // The result can have opened or closed the breaker. `at` tells the program's observers.
      if (state.breaker) state.at(now);
    }
    return failure ? "failure" : "success";
  }

  /** Returns the time before which outcomes are too old to change the circuit's state. */
  oldBefore(now: number): number {
    const { view, report } = this.state;
    const age = Math.max(view.offline.window, 2 * Math.min(this.context.reportInterval, report.every));
    return Math.max(this.recoveredAt, this.context.clock.stalls.resumedAt, now - age);
  }

  /** Removes the outcomes for a report. */
  take(name: wire.Name, regular: boolean): Taken[] {
    const { state, outcomes } = this;
    outcomes.expire(this.oldBefore(this.context.clock.now()));
    // The answer to this report ends the hold, and the wait for the ended probes.
    if (state.hold) state.hold.sent = true;
    state.probes.onSent();
    if (state.lastFailure?.isLarge) state.lastFailure.prepare();
    const taken = outcomes.take(name, state.report, state.view.generation, regular);
    taken.unshift(...this.offline.take(name, this.context.clock.now()));
    if (state.report.load) {
      const share = Math.min(state.report.share ?? 0, this.context.maxShare);
      const load = this.load.state(share, this.context.clock.now());
      for (const { item } of taken) item.load = load;
    }
    if (regular) taken.push(...state.unanswered.take(name, this.context.clock.now()));
    return taken;
  }

  /** Takes an answer of the cluster, which can make the report of offline probes due. */
  onOnline(): void {
    this.offline.onOnline(this.state.view);
    if (this.offline.isDue) this.flushEarly();
  }

  /** Forgets the calls that count for a failure rate. */
  forgetCalls(): void {
    this.outcomes.period = new Item(0);
    this.rateAlarm.clear();
  }

  /** Whether the policy ignores the failure's class, or lost time excuses its timeout. */
  private ignores(ticket: Ticket, { errorClass, isTimeout }: Failure): boolean {
    if (this.state.view.classes.ignores(errorClass)) return true;
    const lost = ticket.waited + this.context.clock.stalls.total - ticket.stalledBefore;
    const whole = ticket.waited + ticket.endedAt - ticket.began;
    const exceeds = (time: number, part: number): boolean => time >= LOST_TIME && time > part * whole;
    return isTimeout && (exceeds(ticket.waited, WAIT_PART) || exceeds(lost, STALL_PART));
  }

  /** Whether the process has paused during the call, which then says nothing. */
  private wasInterrupted(ticket: Ticket): boolean {
    return ticket.began < this.context.clock.stalls.resumedAt;
  }

  /** Whether it is a client error for which no user has a rule. */
  private isSpared({ errorClass, facts, retryAfter }: Failure): boolean {
    const isWrong = facts ? isClientError(facts) : this.state.isAdaptive && isClientErrorClass(errorClass);
    return isWrong && !retryAfter && !this.state.view.classes.counts(errorClass);
  }

  /** Counts a success or a failure, and asks for an early report if the view wants one. */
  private countResult(ticket: Ticket, failure: Failure | undefined, now: number): void {
    const { state } = this;
    const { report, view } = state;
    const kind = failure ? "failures" : "successes";
    // Without a `report.share`, all calls count as sampled.
    const share = Math.min(report.share ?? 0, this.context.maxShare) * (failure ? report.failureFactor : 1);
    const sampled = report.share === undefined || ticket.permit !== "" || Math.random() < share;
    const item = this.record(ticket, kind, now, failure);
    if (sampled) item.sampled.add(kind, 1);
    if (ticket.clientError) item.countClientErrors(ticket.clientError, 1);
    this.unrunProbes = 0;
    if (failure) {
      state.lastFailure = failure;
      state.lastFailedAt = now;
      // With a cluster, the next report lets go of a large text.
      if (this.context.alone && failure.isLarge) failure.prepare();
    }
    // An item states only the time to retry of its last failure, so nothing may follow this one.
    if (failure?.retryAfter && report.retryAfter) {
      item.complete = true;
      this.flushEarly();
    }
    const breaker = state.offlineBreaker(now);
    // A client error neither extends a run nor ends one.
    const counted = failure && this.isSpared(failure) ? undefined : failure;
    if (counted) state.shadow.add(1, true, view.offline, now);
    else if (!failure) state.shadow.close();
    if (this.offline.isDue || (breaker && !state.suspended && state.isCutOff(now))) {
      if (counted) this.offline.onFailure(now);
      else if (!failure && ticket.probes && ticket.probes === breaker?.probes)
        this.offline.probeBegan = ticket.began;
      if (!failure && !ticket.wasSlow) this.offline.onSuccess();
    }
    // If another probe has replaced this one, its success still counts, but not its failure.
    if (breaker && (counted ? breaker.probe === ticket : breaker.probes === ticket.probes)) {
      this.endOfflineProbe(breaker, counted, now);
    }
    // The rest is for ordinary calls of the current generation, or without a view.
    const current = ticket.generation === view.generation && ticket.cluster === state.cluster;
    if (ticket.permit || !(current || ticket.generation === undefined) || this.wasInterrupted(ticket)) return;

    if (failure ? report.failures : this.reportNextSuccess) this.flushEarly();
    else if (sampled && report.share !== undefined) this.flushEarly({ canWait: true });
    if (failure) {
      // The cluster must learn at once when the failures end. Otherwise sampling tells it.
      this.reportNextSuccess ||= report.failures && report.share === undefined;
      if (!counted) return;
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
    if (run.failures < limit || state.lastKnownMode.forcing(now)) return;
    if (breaker) {
      if (breaker.state === "closed") breaker.enter("open", failure.reason, now + view.offline.open);
    } else if (!state.hold) {
      // Failures that come this fast are no coincidence, so all of them count as sampled.
      if (now - run.began <= limit * state.report.burst) item.sampled.add("failures", run.unsampled);
      this.flushEarly();
      // A program that allows all calls without the cluster gets no hold.
      if (settings.onUnreachable === "allow") return runs.clear();
      state.hold = { until: now + settings.acquireTimeout, reason: failure.reason, sent: false };
      state.shadow.open(view.offline, now);
    }
  }

  /** Closes the offline breaker after its probe has succeeded, or else opens it again. */
  private endOfflineProbe(breaker: OfflineBreaker, failure: Failure | undefined, now: number): void {
    const { state } = this;
    if (failure) {
      const rules = state.view.offline;
      const until = breaker.inherited ? state.shadow.retryAt(rules, now) : now + rules.open;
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
    // The generations of a cluster that another one has replaced mean nothing to the new one.
    const foreign = ticket.cluster !== "" && ticket.cluster !== context.cluster;
    const generation = foreign || (!permit && this.wasInterrupted(ticket)) ? 0 : ticket.generation;
    // Each switch between late and current calls would begin an item, so late ones share `old`.
    // Probes with a permit and failures with a time to retry keep their generation.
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
    // The item is never sent, and would keep the error's text in memory for ever.
    if (context.alone) item.failure = undefined;
    if (permit) {
      this.flushEarly();
    } else if (report.needsPeriod && generation && generation === view.generation) {
      const { period } = outcomes;
      // For a rate, a client error is a good call.
      if (failure && this.isSpared(failure)) period.add("successes", undefined, wasSlow);
      else period.add(kind, failure, wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls >= report.everyCalls) this.flushEarly({ regular: true });
    }
    return item;
  }

  private countSlow(ticket: Ticket, now: number): void {
    if (ticket.permit && this.wasInterrupted(ticket)) return;
    this.outcomes.expire(this.oldBefore(now));
    this.record(ticket, "slow", now);
    ticket.wasSlow = true;
    if (this.state.report.slowCalls) this.flushEarly();
  }
}

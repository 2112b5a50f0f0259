/**
 * Takes the outcome of each finished call, and routes it to the other modules of this folder:
 * `sampler.ts` chooses whether it is reported at once, `report-buffer.ts` keeps it for its report,
 * and `consecutive-failures.ts`, `rate-alarm.ts` and `offline-recorder.ts` act on the failures of
 * this process. Times are in milliseconds. See "When to report" in docs/internals/protocol.md.
 */

import type { Outcome } from "../../base/hooks.js";
import type * as wire from "../../base/wire.js";
import type { Failure } from "../../outcome/failure.js";
import type { GateContext } from "../context.js";
import { Load } from "../load.js";
import type { CircuitState } from "../state.js";
import type { Ticket } from "../ticket.js";
import { countConsecutiveFailure } from "./consecutive-failures.js";
import { feedOfflineWindow, recordOffline } from "./offline-recorder.js";
import { Item, type Taken } from "./outcomes.js";
import { RateAlarm } from "./rate-alarm.js";
import { ReportBuffer, type Urgency } from "./report-buffer.js";
import { isSampled } from "./sampler.js";
import { SlowCalls } from "./slow-calls.js";

/** A wait or a stall that is shorter than this never causes a timeout to be ignored. */
const LOST_TIME = 10;
/** A timeout is ignored if the wait for admission took over this fraction of the whole time. */
const WAIT_PART = 0.1;
/** A timeout is also ignored if that wait and the stalls together took over this fraction. */
const STALL_PART = 0.5;

/** A program that only returns queries must not stay half-open, so this probe in a row succeeds. */
const MAX_UNRUN_PROBES = 3;

/**
 * A probe's stream succeeds when it has flowed for twice the longest break, within these bounds.
 */
const MIN_FLOW = 3000;
const MAX_FLOW = 30_000;

const CLOSED = "the client is closed";

export class Recorder {
  readonly buffer: ReportBuffer;
  readonly load = new Load();
  /** Whether the next success causes an early report. */
  reportNextSuccess = false;
  /** The calls that have succeeded in this process. */
  successes = 0;
  /** The admitted calls that have not ended. */
  running = 0;
  /** Whether the periodic reports include this circuit. The reporter resets it. */
  isActive = false;
  /** The probes in a row that have returned a query which has not run. */
  private unrunProbes = 0;
  /** While streams break: the longest time from the admission of one to its failure. */
  private longestBreak: number | undefined;
  private readonly slowCalls: SlowCalls;
  private readonly rateAlarm = new RateAlarm(() => this.flushEarly({ regular: true }));

  constructor(
    private readonly context: GateContext,
    private readonly state: CircuitState,
    /** Asks the client's background task to send this circuit's outcomes now. */
    private readonly flushEarly: (urgency?: Urgency) => void,
    private readonly reportRegularly: () => void,
  ) {
    this.buffer = new ReportBuffer(context, state, flushEarly);
    this.slowCalls = new SlowCalls(context.clock, (ticket, now) => this.countSlow(ticket, now));
  }

  /** Begins to watch an admitted call. */
  begin(ticket: Ticket): void {
    const { clock } = this.context;
    const { slow, shedding } = this.state.view;
    ticket.running = true;
    ticket.stalledBefore = clock.stalls.total;
    ticket.successesBefore = this.successes;
    ticket.isProbeTraffic = !!shedding?.isDown;
    this.state.unanswered.begin();
    this.activate();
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
    const { clock } = this.context;
    ticket.stalledBefore += clock.stalls.blocked(clock.read());
  }

  /** The outcome of a call that has returned a query which has not run. */
  outcomeOfQuery(ticket: Ticket): "success" | "ignored" {
    return (ticket.probes ?? this.state.stop) && ++this.unrunProbes >= MAX_UNRUN_PROBES
      ? "success"
      : "ignored";
  }

  countRejection(): void {
    this.buffer.old.summary.rejected++;
    this.activate();
    // A closed client sends no more reports, so it counts the outcome as lost.
    if (this.context.closed) this.context.drop(1, CLOSED);
  }

  /** Takes an item of a stream, and returns whether the stream has now counted as a success. */
  item(ticket: Ticket): boolean {
    const { clock } = this.context;
    const now = clock.now();
    const isFirst = !ticket.items;
    const items = (ticket.items ??= { firstAt: now, lastAt: now, isCounted: false });
    if (isFirst) {
      this.state.unanswered.onAnswer();
      this.load.end(ticket, "success", now);
      this.slowCalls.remove(ticket, now);
    }
    // Only time that is lost after this item can excuse a timeout of the next one.
    [items.lastAt, ticket.stalledBefore, ticket.waited] = [now, clock.stalls.total, 0];
    if (items.isCounted || ticket.wasSlow || (ticket.probes && this.wasInterrupted(ticket))) return false;
    if (isFirst) {
      if (ticket.probes || !this.countsFirstItems) return false;
    } else {
      const flow = Math.min(Math.max(MIN_FLOW, 2 * (this.longestBreak ?? 0)), MAX_FLOW);
      if (!(ticket.probes ?? ticket.isProbeTraffic) || now < items.firstAt + flow) return false;
      this.longestBreak = undefined;
    }
    this.buffer.expireOld(now);
    this.countResult(ticket, undefined, now).countStreams("first_items");
    return (items.isCounted = true);
  }

  /** Counts the end of a call, and returns the outcome as which it has counted. */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    const { state, context } = this;
    const now = (ticket.endedAt = context.clock.now());
    const failure = typeof outcome === "string" ? undefined : outcome;
    if (!ticket.items) {
      if (outcome === "ignored") state.unanswered.onIgnored(ticket, now);
      else state.unanswered.onAnswer();
    }
    // A permit that is given back has never run.
    if (ticket.running) {
      context.clock.stalls.endCall();
      this.running--;
    } else this.activate();
    ticket.running = false;
    if (outcome === "success") this.successes++;
    this.load.end(ticket, outcome, now);
    if (context.closed) context.drop(1, CLOSED);
    this.buffer.expireOld(now);
    this.slowCalls.remove(ticket, now);
    const ignored = failure ? this.ignores(ticket, failure) : outcome === "ignored";
    // Only a probe has `ticket.probes`. It is ignored if the process paused while it ran.
    if (ignored || (ticket.probes && this.wasInterrupted(ticket))) {
      // An ignored probe of the offline breaker has shown nothing, so the next call may probe.
      if (state.breaker?.probe === ticket) state.breaker.probe = undefined;
      if (!ticket.wasSlow) this.buffer.record(ticket, "ignored", now);
      return "ignored";
    }
    const isBroken = failure && ticket.items && !state.isExemptClientError(failure);
    if (isBroken) this.longestBreak = Math.max(this.longestBreak ?? 0, now - ticket.began);
    if (!failure && ticket.items?.isCounted && this.countsFirstItems) {
      // The end of an old stream says nothing about new calls, so it must not hide their failures.
      this.buffer.old.countStreams("completed");
    } else if (!(ticket.wasSlow && ticket.permit)) {
      // A slow probe with a permit was reported when it became slow, so its end does not count.
      const item = this.countResult(ticket, failure, now);
      if (isBroken) item.countStreams("broken");
      // The result can have opened or closed the breaker. `at` tells the program's observers.
      if (state.breaker) state.at(now);
    }
    return failure ? "failure" : "success";
  }

  /** Removes the outcomes for a report. */
  take(name: wire.Name, regular: boolean): Taken[] {
    const { state, buffer } = this;
    const now = this.context.clock.now();
    buffer.expireOld(now);
    // The answer to this report ends the hold, and the wait for the ended probes.
    if (state.hold) state.hold.sent = true;
    state.probes.onSent();
    const taken = buffer.take(name, regular);
    if (state.report.load) {
      const share = Math.min(state.report.share ?? 0, this.context.maxShare);
      const load = this.load.state(share, now);
      for (const { item } of taken) item.load = load;
    }
    if (regular) taken.push(...state.unanswered.take(name, now));
    return taken;
  }

  /** Forgets the calls that count for a failure rate. */
  forgetCalls(): void {
    this.buffer.period = new Item(0);
    this.rateAlarm.clear();
  }

  private activate(): void {
    if (!this.isActive && !this.context.alone) this.reportRegularly();
  }

  /** Streams are judged by their first item while they work, and by their end while they break. */
  private get countsFirstItems(): boolean {
    const { view, report } = this.state;
    if (this.longestBreak !== undefined) return false;
    return this.context.standalone ? !view.offline.rate : !view.missing && !!report.first_items;
  }

  /** Whether the policy ignores the failure's class, or lost time excuses its timeout. */
  private ignores(ticket: Ticket, { errorClass, isTimeout }: Failure): boolean {
    if (this.state.view.classes.ignores(errorClass)) return true;
    const lost = ticket.waited + this.context.clock.stalls.total - ticket.stalledBefore;
    const whole = ticket.waited + ticket.endedAt - (ticket.items?.lastAt ?? ticket.began);
    const exceeds = (time: number, part: number): boolean => time >= LOST_TIME && time > part * whole;
    return isTimeout && (exceeds(ticket.waited, WAIT_PART) || exceeds(lost, STALL_PART));
  }

  /** Whether the process has paused during the call, whose outcome then proves nothing. */
  private wasInterrupted(ticket: Ticket): boolean {
    return ticket.began < this.context.clock.stalls.resumedAt;
  }

  /** Counts a success or a failure, and asks for an early report if the view wants one. */
  private countResult(ticket: Ticket, failure: Failure | undefined, now: number): Item {
    const { state, context } = this;
    const { report, view } = state;
    const kind = failure ? "failures" : "successes";
    const sampled = isSampled(report, context.maxShare, ticket, !!failure);
    const item = this.buffer.record(ticket, kind, now, failure);
    if (sampled) item.sampled.add(kind, 1);
    if (ticket.clientError) item.countClientErrors(ticket.clientError, 1);
    this.unrunProbes = 0;
    if (failure) {
      state.lastFailure = failure;
      state.lastFailedAt = now;
    }
    // An item states only the time to retry of its last failure, so nothing may follow this one.
    if (failure?.retryAfter && report.retry_after) {
      item.complete = true;
      this.flushEarly();
    }
    // A client error neither counts as a consecutive failure, nor ends those.
    const isExempt = !!failure && state.isExemptClientError(failure);
    recordOffline(state, ticket, failure, isExempt, now);
    // The rest is for calls of the current generation, or without a view.
    const current = ticket.generation === view.generation && ticket.cluster === state.cluster;
    if (!(current || ticket.generation === undefined) || this.wasInterrupted(ticket)) return item;
    if (!failure) this.longestBreak = undefined;
    if (ticket.permit) return item;

    if (failure ? report.failures : this.reportNextSuccess) this.flushEarly();
    else if (sampled && report.share !== undefined) this.flushEarly({ canWait: true });
    if (failure) {
      // The cluster must learn at once when the failures end. Otherwise sampling tells it.
      this.reportNextSuccess ||= !!report.failures && report.share === undefined;
      if (isExempt) return item;
      if (countConsecutiveFailure(context, state, item, failure, sampled, now)) this.flushEarly();
    } else {
      this.reportNextSuccess = false;
      if (state.runs.size > 0) state.runs.clear();
    }
    if (!view.offline.rate) return item;
    if (report.rates && current && !context.alone) this.rateAlarm.add(!!failure, view.offline, now);
    feedOfflineWindow(state, failure, now);
    return item;
  }

  private countSlow(ticket: Ticket, now: number): void {
    if (ticket.permit && this.wasInterrupted(ticket)) return;
    this.buffer.expireOld(now);
    this.buffer.record(ticket, "slow", now);
    ticket.wasSlow = true;
    if (this.state.report.slow_calls) this.flushEarly();
  }
}

/** Admits or rejects the calls of one circuit: "Decide" in docs/internals/protocol.md. */

import type { GateContext } from "./context.js";
import { RejectedError, type RejectionCause, type State } from "../errors.js";
import { onAbort } from "../signals.js";
import { awaited } from "../time.js";
import { RETRY_SOON } from "../view.js";
import { Backlog } from "./backlog.js";
import type { OfflineBreaker } from "./local-breaker.js";
import { Nesting } from "./nesting.js";
import type { Permits } from "./permits.js";
import { PROBE_WAIT_LIMIT, type Probes } from "./probes.js";
import type { Recorder } from "./recorder.js";
import type { Registration } from "./registration.js";
import type { CircuitState } from "./state.js";
import { Ticket } from "./ticket.js";

/** The deadline of a signal cannot be read, so the client assumes this one. */
const SIGNAL_DEADLINE = 500;
/** The parts of its deadline for which a call waits at most. */
const VIEW_PART = 0.1;
const PERMIT_PART = 0.25;
/** The longest wait of a sibling that has no timeout. */
const SIBLING_WAIT_LIMIT = 120_000;
/** A sibling outlasts an equal timeout of its probe, which then fails and is not cancelled. */
const SIBLING_GRACE = 20;

export type Decision = Ticket | RejectedError;

/** A call that asks for admission. */
interface Caller {
  readonly askedAt: number;
  readonly timeout: number;
  readonly signal: AbortSignal | undefined;
  /** The running call of its circuit inside which it has begun. */
  readonly outer: Ticket | undefined;
  /** It waits for probes until this time at most. The first such wait sets it. */
  siblingDeadline: number;
  /** The end of its last wait for a probe. */
  detainedUntil: number;
  /** When the call's waits begin, except that for a probe. They are parts of `deadline`. */
  since: number;
  deadline: number;
}

/** Whether it has waited for a probe. */
function hasWaited({ detainedUntil }: Caller): boolean {
  return detainedUntil > -Infinity;
}

export class Admission {
  readonly nesting = new Nesting();
  private readonly backlog = new Backlog();

  constructor(
    private readonly context: GateContext,
    private readonly label: string,
    private readonly state: CircuitState,
    private readonly registration: Registration,
    private readonly permits: Permits,
    private readonly recorder: Recorder,
  ) {}

  /**
   * A promise only if the call must wait. `timeout` is its deadline, or `Infinity`. With
   * `obeysSignal`, an abort of `signal` rejects the promise.
   */
  admit(
    timeout: number,
    signal: AbortSignal | undefined,
    obeysSignal: boolean,
  ): Decision | Promise<Decision> {
    const now = this.context.clock.now();
    const { outer } = this.nesting;
    if (outer?.isOfProbe) return this.start(new Ticket(0, "", now), outer);
    if (timeout < Infinity) this.recorder.load.timeout = timeout;
    const deadline = signal ? Math.min(timeout, SIGNAL_DEADLINE) : timeout;
    const siblingDeadline = signal?.aborted ? now : Infinity;
    const caller = {
      askedAt: now,
      timeout,
      signal,
      outer,
      siblingDeadline,
      detainedUntil: -Infinity,
      since: now,
      deadline,
    };
    const answer = this.decide(now, caller);
    if (typeof answer !== "number") return answer;
    return awaited(this.wait(answer, caller, obeysSignal));
  }

  private async wait(until: number, caller: Caller, obeysSignal: boolean): Promise<Decision> {
    const { changes } = this.state;
    const { clock } = this.context;
    const { deadline, signal } = caller;
    const forget = signal && onAbort(signal, () => changes.notify());
    try {
      let answer: Decision | number = until;
      while (typeof answer === "number") {
        await changes.wait(answer - clock.now());
        if (signal?.aborted && obeysSignal) throw signal.reason;
        const now = clock.now();
        if (answer === caller.detainedUntil) {
          // It is decided again, and can need a permit of its own.
          caller.since = now;
          caller.deadline = Math.min(deadline, (answer - now) / PERMIT_PART);
        }
        if (signal?.aborted) caller.siblingDeadline = 0;
        answer = this.decide(now, caller);
      }
      if (answer instanceof Ticket) answer.waited = answer.began - caller.askedAt;
      return answer;
    } finally {
      forget?.();
    }
  }

  /** The end of a wait for at most this part of the deadline. */
  private endOfWait({ since, deadline }: Caller, part: number): number {
    const { unreachable, settings } = this.context;
    return unreachable ? since : since + Math.min(deadline * part, settings.acquireTimeout);
  }

  /** The answer, or the time until which the caller waits for a change. */
  private decide(now: number, caller: Caller): Decision | number {
    const { state } = this;
    const { view } = state;
    const waitUntil = this.endOfWait(caller, VIEW_PART);
    const viewAt = this.awaitView(now, caller, waitUntil);
    if (now < viewAt) return viewAt;
    const slotOwner = caller.outer?.sharesSlot(view, state.cluster) ? caller.outer : undefined;
    const breaker = state.offlineBreaker(now);
    if (breaker) return this.decideOffline(breaker, now, caller, slotOwner);
    const forcing = state.heard.forcing(now);
    if (forcing?.admit === "none")
      return this.reject(now, forcing.state, forcing.reason, forcing.retryAt - now, "forced");
    if (forcing) return this.start(new Ticket(view.generation, state.cluster, now), slotOwner);
    if (state.hold) {
      if (now < waitUntil) return Math.min(waitUntil, state.hold.until);
      return this.reject(now, view.state, state.hold.reason, RETRY_SOON, "hold");
    }
    if (view.admit === "none") {
      return this.reject(
        now,
        view.state,
        view.reason,
        now < view.retryAt ? view.retryAt - now : state.advice.next(now),
        view.modeUntil ? "forced" : undefined,
      );
    }
    if (view.admit === "ask") return this.decideProbe(now, caller, slotOwner);
    const { shedding } = view;
    if (shedding) {
      if (shedding.isDown) state.endSilence(now);
      if (!slotOwner && !this.recorder.load.admits(now, shedding.share))
        return this.reject(now, view.state, shedding.reason, this.backlog.add(shedding, now), "shedding");
    } else if (now < view.rampUntil && Math.random() >= view.admittedShare(now)) {
      return this.reject(now, view.state, "the circuit has just closed", RETRY_SOON, "ramp");
    }
    return this.start(new Ticket(view.generation, state.cluster, now), slotOwner);
  }

  /** The time until which the caller waits for a view. Its deadline has set `limit`. */
  private awaitView(now: number, caller: Caller, limit: number): number {
    const { state, registration } = this;
    const { view, heard, search } = state;
    const freshAt = state.feed?.need(now) ?? 0;
    if (!view.missing && !freshAt) return 0;
    if (state.isOffline(now)) {
      if (!view.missing || !search?.expectsMode()) return 0;
    } else if (heard.forcing(now) && !search?.expectsMode()) return 0;
    if (view.missing) registration.onCall(now);
    // The client's own start, such as the loading of code, can at most double the wait.
    const start = Math.max(Math.min(this.context.startedAt, limit) - caller.since, 0);
    const until = Math.min(limit + start, view.missing ? registration.awaitUntil : freshAt);
    if (now < until) search?.hurry(now, Math.min(until, limit) - caller.since);
    else heard.obey();
    return until;
  }

  private decideProbe(now: number, caller: Caller, slotOwner: Ticket | undefined): Decision | number {
    const { permits } = this;
    const { view, probes, advice } = this.state;
    if (probes.coversCall(now)) return this.start(new Ticket(0, "", now), slotOwner);
    const grant = permits.take();
    if (grant) {
      const { generation, cluster, permit } = grant;
      const ticket = new Ticket(generation, cluster, now, permit);
      return permit ? this.startProbe(ticket, slotOwner, probes, caller) : this.start(ticket, slotOwner);
    }
    const waitUntil = this.endOfWait(caller, PERMIT_PART);
    if (now < permits.askAt || now >= waitUntil) {
      const canWait = now < caller.siblingDeadline && !this.context.unreachable;
      if (canWait && probes.detains(caller.askedAt)) return this.decideSibling(probes, now, caller);
      const error = this.reject(now, view.state, view.reason, advice.next(now, permits.askAt - now));
      if (!hasWaited(caller)) probes.onRejected(error, caller.askedAt, now);
      return error;
    }
    permits.ask();
    return waitUntil;
  }

  private decideOffline(
    breaker: OfflineBreaker,
    now: number,
    caller: Caller,
    slotOwner: Ticket | undefined,
  ): Decision | number {
    const { view, cluster, suspended, unansweredAt } = this.state;
    // The call does not wait for the answer.
    if (now >= Math.max(unansweredAt, this.permits.askAt) && !this.state.isOffline(now)) this.permits.ask();
    const choice = this.state.offlineChoice();
    if (choice === "reject") {
      return this.reject(now, "open", "the cluster does not decide about this circuit now", 1000, "offline");
    }
    const state = this.state.at(now);
    const cause = suspended ? "suspended" : this.context.standalone ? undefined : "offline";
    if (choice === "allow" || state === "closed")
      return this.start(new Ticket(view.generation, cluster, now), slotOwner);
    if (state === "open") return this.reject(now, state, breaker.reason, breaker.retryAt - now, cause);
    if (breaker.probes.coversCall(now)) return this.start(new Ticket(0, "", now), slotOwner);
    if (breaker.probe) {
      if (now < caller.siblingDeadline && breaker.probes.detains(caller.askedAt))
        return this.decideSibling(breaker.probes, now, caller);
      const error = this.reject(now, state, breaker.reason, this.state.advice.next(now), cause);
      if (!hasWaited(caller)) breaker.probes.onRejected(error, caller.askedAt, now);
      return error;
    }
    breaker.retryAt = now + PROBE_WAIT_LIMIT;
    return (breaker.probe = this.startProbe(new Ticket(0, "", now), slotOwner, breaker.probes, caller));
  }

  /** Its rejection would cancel a probe, so it waits or passes. */
  private decideSibling(probes: Probes, now: number, caller: Caller): Ticket | number {
    const { askedAt, timeout } = caller;
    const waitLimit = timeout < Infinity ? timeout + SIBLING_GRACE : SIBLING_WAIT_LIMIT;
    caller.siblingDeadline = Math.min(caller.siblingDeadline, now + waitLimit);
    const overdueAt = askedAt + Math.min(timeout * PERMIT_PART, PROBE_WAIT_LIMIT);
    if (now < overdueAt) return (caller.detainedUntil = overdueAt);
    const probe = probes.letPass(askedAt);
    if (!probe) return (caller.detainedUntil = caller.siblingDeadline);
    const ticket = new Ticket(0, "", now);
    ticket.beside = probe;
    return this.start(ticket, undefined);
  }

  private startProbe(ticket: Ticket, slotOwner: Ticket | undefined, probes: Probes, caller: Caller): Ticket {
    ticket.probes = probes;
    probes.begin(ticket, hasWaited(caller));
    if (caller.signal) probes.watch(ticket, caller.signal, this.context.clock);
    return this.start(ticket, slotOwner);
  }

  private start(ticket: Ticket, slotOwner: Ticket | undefined): Ticket {
    ticket.slotOwner = slotOwner;
    this.recorder.begin(ticket);
    if (ticket.canShare) this.nesting.begin();
    return ticket;
  }

  private reject(
    now: number,
    state: State,
    reason: string | undefined,
    wait: number,
    cause?: RejectionCause,
  ): RejectedError {
    this.recorder.countRejection();
    if (cause !== "forced" && cause !== "ramp" && cause !== "shedding") {
      this.state.own.add(1, false, this.state.view.offline, now);
    }
    const retryAfter = wait < Infinity ? Math.max(Math.ceil(wait), 0) : undefined;
    // In an outage each call is rejected, and a stack trace would be most of the cost.
    const { stackTraceLimit } = Error;
    Reflect.set(Error, "stackTraceLimit", 0);
    const shedding = this.state.view.shedding?.explanation ?? "";
    const error = new RejectedError(this.label, state, reason, retryAfter, cause, shedding);
    Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
    this.state.onRejection(error.rejectionCause);
    return error;
  }
}

/** Admits or rejects the calls of one circuit: "Decide" in docs/internals/protocol.md. */

import type { Context } from "../context.js";
import { RejectedError, type RejectionCause, type State } from "../errors.js";
import { onAbort } from "../signals.js";
import { awaited } from "../time.js";
import { RETRY_SOON } from "../view.js";
import type { LocalBreaker } from "./local-breaker.js";
import { Nesting } from "./nesting.js";
import type { Permits } from "./permits.js";
import { PROBE_PATIENCE, type Probes } from "./probes.js";
import type { Recorder } from "./recorder.js";
import type { Registration } from "./registration.js";
import type { CircuitState } from "./state.js";
import { Ticket } from "./ticket.js";

/** The deadline of a signal cannot be read, so the client assumes this one. */
const SIGNAL_DEADLINE = 500;
/** The parts of its deadline for which a call waits at most. */
const VIEW_PART = 0.1;
const PERMIT_PART = 0.25;

export type Decision = Ticket | RejectedError;

/** A call that asks for admission. */
interface Caller {
  readonly askedAt: number;
  /** It has begun inside a running call of its circuit, whose place it shares. */
  readonly isInner: boolean;
  /** It waits for a probe of which it is a sibling until this time at most. */
  patientUntil: number;
  /** When the call's waits begin, except that for a probe. They are parts of `deadline`. */
  since: number;
  deadline: number;
}

export class Admission {
  readonly nesting = new Nesting();

  constructor(
    private readonly context: Context,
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
    if (outer?.probes) return this.start(true, 0, "", now);
    if (timeout < Infinity) this.recorder.load.timeout = timeout;
    const deadline = signal ? Math.min(timeout, SIGNAL_DEADLINE) : timeout;
    const patientUntil = signal?.aborted ? now : now + Math.min(timeout * PERMIT_PART, PROBE_PATIENCE);
    const caller = { askedAt: now, isInner: !!outer, patientUntil, since: now, deadline };
    const answer = this.decide(now, caller);
    if (typeof answer !== "number") return answer;
    return awaited(this.wait(answer, caller, signal, obeysSignal));
  }

  private async wait(
    until: number,
    caller: Caller,
    signal: AbortSignal | undefined,
    obeysSignal: boolean,
  ): Promise<Decision> {
    const { changes } = this.state;
    const { clock } = this.context;
    const forget = signal && onAbort(signal, () => changes.notify());
    try {
      let answer: Decision | number = until;
      while (typeof answer === "number") {
        await changes.wait(answer - clock.now());
        if (signal?.aborted && obeysSignal) throw signal.reason;
        const now = clock.now();
        if (answer === caller.patientUntil) {
          // It is decided again, and can need a permit of its own.
          caller.since = now;
          caller.deadline = Math.min(caller.deadline, (answer - now) / PERMIT_PART);
        }
        if (signal?.aborted) caller.patientUntil = 0;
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
    const { nodes, settings } = this.context;
    return nodes.unreachable ? since : since + Math.min(deadline * part, settings.acquireTimeout);
  }

  /** The answer, or the time until which the caller waits for a change. */
  private decide(now: number, caller: Caller): Decision | number {
    const { state, registration } = this;
    const { view } = state;
    const waitUntil = this.endOfWait(caller, VIEW_PART);
    const freshAt = state.feed?.need(now) ?? 0;
    if (!state.isOffline(now)) {
      if (view.missing) registration.request(now);
      const until = Math.min(waitUntil, view.missing ? registration.awaitUntil : freshAt);
      if (now < until) return until;
    }
    const breaker = state.localBreaker(now);
    if (breaker) return this.decideLocally(breaker, now, caller);
    if (state.hold) {
      if (now < waitUntil) return Math.min(waitUntil, state.hold.until);
      return this.reject(now, view.state, state.hold.reason, RETRY_SOON, "hold");
    }
    if (view.admit === "none") {
      return this.reject(
        now,
        view.state,
        view.reason,
        view.retryAt - now,
        view.modeUntil ? "forced" : undefined,
      );
    }
    if (view.admit === "ask") return this.decideProbe(now, caller);
    if (view.shedding) {
      const { share, reason, retryAfter, isDown } = view.shedding;
      if (isDown) state.endSilence(now);
      if (!caller.isInner && !this.recorder.load.admits(now, share))
        return this.reject(now, view.state, reason, retryAfter, "shedding");
    } else if (now < view.rampUntil && Math.random() >= view.admittedShare(now)) {
      return this.reject(now, view.state, "the circuit has just closed", RETRY_SOON, "ramp");
    }
    return this.start(caller.isInner, view.generation, state.cluster, now);
  }

  private decideProbe(now: number, caller: Caller): Decision | number {
    const { permits } = this;
    const { view, probes } = this.state;
    if (probes.coversCall(now)) return this.start(caller.isInner, 0, "", now);
    const grant = permits.take();
    if (grant)
      return this.start(
        caller.isInner,
        grant.generation,
        grant.cluster,
        now,
        grant.permit,
        grant.permit ? probes : undefined,
      );
    const waitUntil = this.endOfWait(caller, PERMIT_PART);
    if (now < permits.askAt || now >= waitUntil) {
      const canWait = now < caller.patientUntil && !this.context.nodes.unreachable;
      if (probes.detains(caller.askedAt, canWait)) return caller.patientUntil;
      return this.reject(now, view.state, view.reason, Math.max(permits.askAt - now, RETRY_SOON));
    }
    permits.ask();
    return waitUntil;
  }

  private decideLocally(
    breaker: LocalBreaker,
    now: number,
    { askedAt, isInner, patientUntil }: Caller,
  ): Decision | number {
    const { view, cluster, suspended, unansweredAt } = this.state;
    // The call does not wait for the answer.
    if (now >= Math.max(unansweredAt, this.permits.askAt) && !this.state.isOffline(now)) this.permits.ask();
    const choice = this.state.localChoice();
    if (choice === "reject") {
      return this.reject(now, "open", "the cluster does not decide about this circuit now", 1000, "offline");
    }
    const state = this.state.at(now);
    const cause = suspended ? "suspended" : this.context.standalone ? undefined : "offline";
    if (choice === "allow" || state === "closed") return this.start(isInner, view.generation, cluster, now);
    if (state === "open") return this.reject(now, state, breaker.reason, breaker.retryAt - now, cause);
    if (breaker.probes.coversCall(now)) return this.start(isInner, 0, "", now);
    if (breaker.probe) {
      if (breaker.probes.detains(askedAt, now < patientUntil)) return patientUntil;
      return this.reject(now, state, breaker.reason, RETRY_SOON, cause);
    }
    breaker.retryAt = now + PROBE_PATIENCE;
    return (breaker.probe = this.start(isInner, 0, "", now, "", breaker.probes));
  }

  private start(
    isInner: boolean,
    generation: number | undefined,
    cluster: string,
    now: number,
    permit?: string,
    probes?: Probes,
  ): Ticket {
    const ticket = new Ticket(generation, cluster, now, permit);
    ticket.probes = probes;
    probes?.begin(ticket);
    this.recorder.begin(ticket, isInner);
    if (ticket.lends) this.nesting.begin();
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

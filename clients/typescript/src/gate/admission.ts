/** Admits or rejects the calls of one circuit: "Decide" in docs/reference/protocol.md. */

import type { Context } from "../context.js";
import { RejectedError, type State } from "../errors.js";
import { onAbort } from "../signals.js";
import { awaited } from "../time.js";
import type { LocalBreaker } from "./local-breaker.js";
import { Nesting } from "./nesting.js";
import type { Permits } from "./permits.js";
import type { Recorder } from "./recorder.js";
import type { Registration } from "./registration.js";
import type { CircuitState } from "./state.js";
import { Ticket } from "./ticket.js";

const RETRY_SOON = 100;
const OFFLINE_PROBE_TIMEOUT = 30_000;
/** The deadline of a signal cannot be read, so the client assumes this one. */
const SIGNAL_DEADLINE = 500;
/** The parts of its deadline for which a call waits at most. */
const VIEW_PART = 0.1;
const PERMIT_PART = 0.25;

export type Decision = Ticket | RejectedError;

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
    if (this.nesting.isInsideProbe) return this.start(0, "", now);
    const deadline = signal ? Math.min(timeout, SIGNAL_DEADLINE) : timeout;
    const answer = this.decide(now, now, deadline);
    if (typeof answer !== "number") return answer;
    return awaited(this.wait(answer, now, deadline, obeysSignal ? signal : undefined));
  }

  private async wait(
    until: number,
    askedAt: number,
    deadline: number,
    signal?: AbortSignal,
  ): Promise<Decision> {
    const { changes } = this.state;
    const { clock } = this.context;
    const forget = signal && onAbort(signal, () => changes.notify());
    try {
      let answer: Decision | number = until;
      while (typeof answer === "number") {
        await changes.wait(answer - clock.now());
        if (signal?.aborted) throw signal.reason;
        answer = this.decide(clock.now(), askedAt, deadline);
      }
      if (answer instanceof Ticket) answer.waited = answer.began - askedAt;
      return answer;
    } finally {
      forget?.();
    }
  }

  /** The time until which a call that has asked at `askedAt` waits for at most `limit`. */
  private endOfWait(askedAt: number, limit: number): number {
    const { nodes, settings } = this.context;
    return nodes.unreachable ? askedAt : askedAt + Math.min(limit, settings.acquireTimeout);
  }

  /** The answer, or the time until which the caller waits for a change. */
  private decide(now: number, askedAt: number, deadline: number): Decision | number {
    const { state, registration } = this;
    const { view } = state;
    const waitUntil = this.endOfWait(askedAt, deadline * VIEW_PART);
    const freshAt = state.feed?.need(now) ?? 0;
    if (!state.isOffline(now)) {
      if (view.missing) registration.request(now);
      const until = Math.min(waitUntil, view.missing ? registration.awaitUntil : freshAt);
      if (now < until) return until;
    }
    const breaker = state.localBreaker(now);
    if (breaker) return this.decideLocally(breaker, now);
    if (state.hold) {
      if (now < waitUntil) return Math.min(waitUntil, state.hold.until);
      return this.reject(view.state, state.hold.reason, RETRY_SOON);
    }
    if (view.admit === "none") return this.reject(view.state, view.reason, view.retryAt - now);
    if (view.admit === "ask") return this.decideProbe(now, this.endOfWait(askedAt, deadline * PERMIT_PART));
    if (view.shedding) {
      if (Math.random() >= view.shedding.share)
        return this.reject(view.state, view.shedding.reason, RETRY_SOON);
    } else if (now < view.rampUntil && Math.random() >= view.admittedShare(now)) {
      return this.reject(view.state, "the circuit has just closed", RETRY_SOON);
    }
    return this.start(view.generation, state.cluster, now);
  }

  private decideProbe(now: number, waitUntil: number): Decision | number {
    const { permits } = this;
    const { view } = this.state;
    const grant = permits.take();
    if (grant) return this.start(grant.generation, grant.cluster, now, grant.permit);
    if (now < permits.askAt || now >= waitUntil) {
      return this.reject(view.state, view.reason, Math.max(permits.askAt - now, RETRY_SOON));
    }
    permits.ask();
    return waitUntil;
  }

  private decideLocally(breaker: LocalBreaker, now: number): Decision {
    const { view, cluster, suspended } = this.state;
    const choice = suspended || this.context.alone ? "local" : this.context.settings.onUnreachable;
    if (choice === "reject") {
      return this.reject("open", "the cluster does not decide about this circuit now", 1000);
    }
    const state = this.state.at(now);
    if (choice === "allow" || state === "closed") return this.start(view.generation, cluster, now);
    if (state === "open" || breaker.probe) {
      return this.reject(state, breaker.reason, breaker.probe ? RETRY_SOON : breaker.retryAt - now);
    }
    const ticket = this.start(0, "", now);
    ticket.isProbe = true;
    breaker.probe = ticket;
    breaker.retryAt = now + OFFLINE_PROBE_TIMEOUT;
    return ticket;
  }

  private start(generation: number | undefined, cluster: string, now: number, permit?: string): Ticket {
    const ticket = new Ticket(generation, cluster, now, permit);
    ticket.isProbe = !!permit;
    this.recorder.begin(ticket);
    return ticket;
  }

  private reject(state: State, reason: string | undefined, wait: number): RejectedError {
    this.recorder.countRejection();
    const retryAfter = wait < Infinity ? Math.max(Math.ceil(wait), 0) : undefined;
    // In an outage each call is rejected, and a stack trace would be most of the cost.
    const { stackTraceLimit } = Error;
    Reflect.set(Error, "stackTraceLimit", 0);
    const error = new RejectedError(this.label, state, reason, retryAfter);
    Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
    return error;
  }
}

/** Admits or rejects the calls of one circuit: "Decide" in docs/protocol.md. */

import type { Context } from "../context.js";
import { RejectedError, type State } from "../errors.js";
import { awaited } from "../time.js";
import type { LocalBreaker } from "./local-breaker.js";
import type { Permits } from "./permits.js";
import type { Recorder } from "./recorder.js";
import type { Registration } from "./registration.js";
import type { CircuitState } from "./state.js";
import { Ticket } from "./ticket.js";

const RETRY_SOON = 100;
const OFFLINE_PROBE_TIMEOUT = 30_000;

export type Decision = Ticket | RejectedError;

export class Admission {
  constructor(
    private readonly context: Context,
    private readonly label: string,
    private readonly state: CircuitState,
    private readonly registration: Registration,
    private readonly permits: Permits,
    private readonly recorder: Recorder,
  ) {}

  /** A promise only if the call must wait, for up to `acquireTimeout`. `signal` rejects it. */
  admit(signal?: AbortSignal | null): Decision | Promise<Decision> {
    const now = this.context.clock.now();
    const deadline = now + this.context.settings.acquireTimeout;
    const answer = this.decide(now, deadline);
    return typeof answer === "number" ? awaited(this.wait(answer, deadline, signal)) : answer;
  }

  private async wait(until: number, deadline: number, signal?: AbortSignal | null): Promise<Decision> {
    const { state, permits } = this;
    const { clock } = this.context;
    const wake = (): void => state.changes.notify();
    signal?.addEventListener("abort", wake);
    permits.waiting++;
    try {
      let answer: Decision | number = until;
      while (typeof answer === "number") {
        await state.changes.wait(answer - clock.now());
        signal?.throwIfAborted();
        answer = this.decide(clock.now(), deadline);
      }
      return answer;
    } finally {
      signal?.removeEventListener("abort", wake);
      permits.waiting--;
      permits.returnUnused(state.view.generation);
    }
  }

  /** The answer, or the time until which the caller waits for a change. */
  private decide(now: number, deadline: number): Decision | number {
    const { state, registration } = this;
    const { view } = state;
    const freshAt = state.feed?.need(now) ?? 0;
    if (!state.isOffline(now)) {
      if (view.missing) registration.request(now);
      const until = Math.min(deadline, view.missing ? registration.awaitUntil : freshAt);
      if (now < until) return until;
    }
    const breaker = state.localBreaker(now);
    if (breaker) return this.decideLocally(breaker, now);
    if (state.hold) {
      if (now < deadline) return Math.min(deadline, state.hold.until);
      return this.reject(view.state, state.hold.reason, RETRY_SOON);
    }
    if (view.admit === "none") return this.reject(view.state, view.reason, view.retryAt - now);
    if (view.admit === "ask") return this.decideProbe(now, deadline);
    if (now < view.rampUntil && Math.random() >= view.admittedShare(now)) {
      return this.reject(view.state, "the circuit has just closed", RETRY_SOON);
    }
    return this.start(view.generation, state.cluster, now);
  }

  private decideProbe(now: number, deadline: number): Decision | number {
    const { permits } = this;
    const { view } = this.state;
    const grant = permits.take();
    if (grant) return this.start(grant.generation, grant.cluster, now, grant.permit);
    if (now < permits.askAt || now >= deadline) {
      return this.reject(view.state, view.reason, Math.max(permits.askAt - now, RETRY_SOON));
    }
    permits.ask();
    return deadline;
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
    breaker.probe = ticket;
    breaker.retryAt = now + OFFLINE_PROBE_TIMEOUT;
    return ticket;
  }

  private start(generation: number | undefined, cluster: string, now: number, permit?: string): Ticket {
    const ticket = new Ticket(generation, cluster, now, permit);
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

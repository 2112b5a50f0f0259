/**
 * Admits or rejects one call, and lets it wait if the decision needs that. Times are in
 * milliseconds. See "Decide" in docs/internals/protocol.md.
 *
 * A call that is admitted with generation 0 counts only in the totals.
 */

import { RejectedError, type RejectionCause, type State } from "../base/errors.js";
import type { Gate } from "./gate.js";
import type { OfflineBreaker } from "./offline-breaker.js";
import { PROBE_WAIT_LIMIT, type Probes } from "./probes.js";
import { backOff, OFFLINE_RETRY } from "./readiness.js";
import { Ticket } from "./ticket.js";
import { RETRY_SOON } from "./view.js";

/** A signal does not tell when it will abort, so a call with one is taken to have this time. */
const SIGNAL_DEADLINE = 500;
/** A call waits for a view or a hold for at most this fraction of its time. */
const VIEW_PART = 0.1;
/** A call waits for a permit for at most this fraction of its time. */
const PERMIT_PART = 0.25;
/** The longest wait of a sibling that has no timeout. */
const SIBLING_WAIT_LIMIT = 120_000;
/**
 * A sibling waits this much longer than its timeout. If the probe has the same timeout, it then
 * fails by itself before the sibling's rejection can cancel it.
 */
const SIBLING_GRACE = 20;
const OFFLINE_REASON = "the cluster does not decide about this circuit now";

export type Decision = Ticket | RejectedError;

/**
 * Admits or rejects a call. The result is a promise only if the call must wait. `timeout` is the
 * call's timeout, or `Infinity`. With `obeysSignal`, an abort of `signal` rejects the promise.
 */
export function admit(
  gate: Gate,
  timeout: number,
  signal: AbortSignal | undefined,
  obeysSignal: boolean,
): Decision | Promise<Decision> {
  const now = gate.context.clock.now();
  const outer = gate.nesting.findOuter();
  // The cluster needs the timeout of calls to find an adaptive circuit's limit.
  if (timeout < Infinity && !outer?.isOfProbe) gate.recorder.load.noteTimeout(timeout);
  if (!outer && gate.state.isHealthy(now))
    return gate.begin(new Ticket(gate.view.generation, gate.state.cluster, now));
  const caller = new Caller(gate, now, timeout, signal, outer);
  const answer = caller.decide(now);
  return typeof answer === "number" ? caller.wait(answer, obeysSignal) : answer;
}

/** A call that asks for admission. A number in place of a decision says until when it waits. */
class Caller {
  /** The outer call whose slot this call shares. */
  private slotOwner: Ticket | undefined;
  /** The call waits for probes until this time at most. The first such wait sets the time. */
  private siblingDeadline: number;
  /** Until when the call was last told to wait for a probe. Undefined if it never was. */
  private detainedUntil: number | undefined;
  /** When the wait for a view, a hold or a permit began. A wait for a probe renews it. */
  private since: number;
  /** The time that the call has, as a duration. The waits from `since` on take a fraction of it. */
  private deadline: number;

  constructor(
    private readonly gate: Gate,
    private readonly askedAt: number,
    private readonly timeout: number,
    private readonly signal: AbortSignal | undefined,
    /** The running call of the same circuit inside which this call has begun. */
    private readonly outer: Ticket | undefined,
  ) {
    this.siblingDeadline = signal?.aborted ? askedAt : Infinity;
    this.since = askedAt;
    this.deadline = signal ? Math.min(timeout, SIGNAL_DEADLINE) : timeout;
  }

  /** Makes the protocol's numbered checks. */
  decide(now: number): Decision | number {
    const { gate, outer } = this;
    const { state } = gate;
    const { view } = state;

    // 1. A call inside a probe, or inside an overdue sibling of one, is admitted.
    this.slotOwner = outer?.isOfProbe || outer?.sharesSlot(view, state.cluster) ? outer : undefined;
    if (outer?.isOfProbe) return this.start(new Ticket(0, "", now));

    // 2. Without a current view, the call waits for one. If none comes, a last known mode applies.
    const viewAt = this.awaitView(now);
    if (now < viewAt) return viewAt;
    // `offlineBreaker` can put a last known mode into force, so it must run first.
    const breaker = state.offlineBreaker(now);
    const forcing = state.lastKnownMode.forcing(now);
    if (forcing?.admit === "none")
      return reject(gate, now, forcing.state, forcing.reason, forcing.retryAt - now, "forced");
    if (forcing) return this.start(new Ticket(view.generation, state.cluster, now));

    // 3. The offline breaker decides in place of the cluster.
    if (breaker) return this.decideOffline(breaker, now);

    // 4. During a hold, the call waits. It is rejected if its wait runs out.
    if (state.hold) {
      const waitUntil = this.endOfWait(VIEW_PART);
      if (now < waitUntil) return Math.min(waitUntil, state.hold.until);
      return reject(gate, now, view.state, state.hold.reason, RETRY_SOON, "hold");
    }

    // 5. The circuit is open: the view admits no call.
    if (view.admit === "none") {
      // The open period can be over before the half-open view arrives.
      const retryAfter = now < view.retryAt ? view.retryAt - now : state.retryDelay.next(now);
      return reject(gate, now, view.state, view.reason, retryAfter, view.modeUntil ? "forced" : undefined);
    }

    // 6. The circuit is half-open: the client must ask the cluster for a permit.
    if (view.admit === "ask") return this.decideProbe(now);

    // 7. Shedding and its limit. An inner call shares the slot of its outer call.
    const { shedding } = view;
    if (shedding) {
      if (shedding.isDown) state.endSilence(now);
      if (!this.slotOwner && !gate.recorder.load.admits(now, shedding.share))
        return reject(gate, now, view.state, shedding.reason, gate.backlog.add(shedding, now), "shedding");
    }

    // 8. A ramp, which does not apply during shedding.
    if (!shedding && now < view.rampUntil && Math.random() >= view.admittedShare(now))
      return reject(gate, now, view.state, "the circuit has just closed", RETRY_SOON, "ramp");

    // 9. Throttle, and 10. Admit.
    return this.admitUnlessThrottled(now);
  }

  /** Sleeps until `until` or a change of the circuit, as often as the decision needs. */
  async wait(until: number, obeysSignal: boolean): Promise<Decision> {
    const { gate, deadline, signal } = this;
    const { clock } = gate.context;
    let answer: Decision | number = until;
    let now = this.askedAt;
    while (typeof answer === "number") {
      await gate.sleep(answer - now, signal);
      if (signal?.aborted && obeysSignal) throw signal.reason;
      now = clock.now();
      if (answer === this.detainedUntil) {
        // After its wait for a probe, the call can need a permit itself.
        this.since = now;
        this.deadline = Math.min(deadline, (answer - now) / PERMIT_PART);
      }
      if (signal?.aborted) this.siblingDeadline = 0;
      answer = this.decide(now);
    }
    if (answer instanceof Ticket) answer.waited = answer.began - this.askedAt;
    return answer;
  }

  /** An inner call passes with its outer call. */
  private admitUnlessThrottled(now: number): Decision {
    const { state } = this.gate;
    const throttle = !this.slotOwner && state.throttle(now);
    if (throttle) {
      const wait = throttle.wait(now);
      if (wait > 0) return reject(this.gate, now, "closed", undefined, wait, "unanswered");
      throttle.admittedAt = now;
    }
    return this.start(new Ticket(state.view.generation, state.cluster, now));
  }

  /** Returns when a wait ends that may take the fraction `part` of the call's time. */
  private endOfWait(part: number): number {
    const { unreachable, settings } = this.gate.context;
    return this.since + (unreachable ? 0 : Math.min(this.deadline * part, settings.acquireTimeout));
  }

  /** Returns until when the call waits for a view. After that, a last known mode takes effect. */
  private awaitView(now: number): number {
    const { state, registration, context } = this.gate;
    const { view, lastKnownMode, search } = state;
    const freshAt = state.feed?.need(now) ?? 0;
    if ((!view.missing && !freshAt) || !state.canExpectView(now)) return 0;
    if (view.missing) registration.onCall(now);
    const limit = this.endOfWait(VIEW_PART);
    // A new client needs time before its first request, for example to load code. That time is
    // added to the wait, but can at most double it.
    const start = Math.max(Math.min(context.startedAt, limit) - this.since, 0);
    const until = Math.min(limit + start, view.missing ? registration.awaitUntil : freshAt);
    if (now < until) search?.speedUp(now, Math.min(until, limit) - this.since);
    else lastKnownMode.obey();
    return until;
  }

  /** Decides a call of a half-open circuit, which needs a permit. */
  private decideProbe(now: number): Decision | number {
    const { permits, state, context } = this.gate;
    const { view, probes } = state;
    if (probes.coversCall(now)) return this.start(new Ticket(0, "", now));
    // A grant lacks a permit if the call is no probe.
    const grant = permits.take();
    if (grant) {
      const { generation, cluster, permit } = grant;
      return this.start(new Ticket(generation, cluster, now, permit), permit ? probes : undefined);
    }
    const waitUntil = this.endOfWait(PERMIT_PART);
    if (now >= permits.askAt && now < waitUntil) {
      permits.ask();
      return waitUntil;
    }
    // No permit can come in time: the client may not ask again before `askAt`, or the wait is over.
    if (!context.unreachable && this.isDetained(probes, now)) return this.decideSibling(probes, now);
    const delay = state.retryDelay.next(now, permits.askAt - now);
    return this.besideProbe(probes, now, reject(this.gate, now, view.state, view.reason, delay));
  }

  /** Decides while the cluster does not: by the setting `onUnreachable`, or the offline breaker. */
  private decideOffline(breaker: OfflineBreaker, now: number): Decision | number {
    const { gate } = this;
    const { suspended, unansweredAt, retryDelay } = gate.state;
    // Only an answer about a permit hands the decision back, so keep asking in the background.
    if (now >= Math.max(unansweredAt, gate.permits.askAt) && !gate.state.isOffline(now)) gate.permits.ask();
    const choice = gate.state.offlineChoice();
    if (choice === "reject") return reject(gate, now, "open", OFFLINE_REASON, OFFLINE_RETRY, "offline");
    const state = gate.state.at(now);
    // A standalone client was set up without a cluster, so its rejections do not say "offline".
    const cause = suspended ? "suspended" : gate.context.standalone ? undefined : "offline";
    if (choice === "allow" || state === "closed") return this.admitUnlessThrottled(now);
    if (state === "open") return reject(gate, now, state, breaker.reason, breaker.retryAt - now, cause);
    // The breaker is half-open, and treats inner calls and siblings as `decideProbe` does.
    const { probes, reason } = breaker;
    if (probes.coversCall(now)) return this.start(new Ticket(0, "", now));
    if (breaker.probe) {
      if (this.isDetained(probes, now)) return this.decideSibling(probes, now);
      return this.besideProbe(probes, now, reject(gate, now, state, reason, retryDelay.next(now), cause));
    }
    // This call becomes the breaker's probe. If it hangs, another call may probe at `retryAt`.
    breaker.retryAt = now + PROBE_WAIT_LIMIT;
    return (breaker.probe = this.start(new Ticket(0, "", now), probes));
  }

  private isDetained(probes: Probes, now: number): boolean {
    return now < this.siblingDeadline && probes.detains(this.askedAt);
  }

  /** A sibling waits until it is overdue. Then it passes if few others have, or keeps waiting. */
  private decideSibling(probes: Probes, now: number): Ticket | number {
    const { askedAt, timeout } = this;
    const waitLimit = timeout < Infinity ? timeout + SIBLING_GRACE : SIBLING_WAIT_LIMIT;
    this.siblingDeadline = Math.min(this.siblingDeadline, now + waitLimit);
    const overdueAt = askedAt + Math.min(timeout * PERMIT_PART, PROBE_WAIT_LIMIT);
    if (now < overdueAt) return (this.detainedUntil = overdueAt);
    const probe = probes.letPass(askedAt);
    if (!probe) return (this.detainedUntil = this.siblingDeadline);
    const ticket = new Ticket(0, "", now);
    // The inner calls of this sibling pass too, for as long as that probe runs.
    ticket.beside = probe;
    this.slotOwner = undefined;
    return this.start(ticket);
  }

  /**
   * Notes a rejection as a possible cause of a probe's cancellation. A call that has waited does
   * not count, because its deadline can cancel the probe by itself.
   */
  private besideProbe(probes: Probes, now: number, error: RejectedError): RejectedError {
    if (this.detainedUntil === undefined) probes.onRejected(error, this.askedAt, now);
    return error;
  }

  /** Begins to count an admitted call. With `probes`, it is one of these. */
  private start(ticket: Ticket, probes?: Probes): Ticket {
    ticket.slotOwner = this.slotOwner;
    ticket.probes = probes;
    probes?.begin(ticket, this.detainedUntil !== undefined, this.signal, this.gate.context.clock);
    return this.gate.begin(ticket);
  }
}

/** Counts a rejection, and returns its error. `delay` is the time to retry. */
function reject(
  gate: Gate,
  now: number,
  state: State,
  reason: string | undefined,
  delay: number,
  cause?: RejectionCause,
): RejectedError {
  gate.recorder.countRejection();
  backOff(gate, now, delay);
  if (cause !== "forced" && cause !== "ramp" && cause !== "shedding" && cause !== "unanswered") {
    gate.state.shadow.onRejection(gate.state.view.offline, now);
  }
  const retryAfter = delay < Infinity ? Math.max(Math.ceil(delay), 0) : undefined;
  // In an outage each call is rejected, and a stack trace would be most of the cost.
  const { stackTraceLimit } = Error;
  Reflect.set(Error, "stackTraceLimit", 0);
  const shedding = cause === "shedding" ? gate.view.shedding : undefined;
  const message = cause === "suspended" ? gate.state.suspensionMessage : undefined;
  const explanation = shedding ? (shedding.explanation ?? "") : message;
  const error = new RejectedError(gate.label, state, reason, retryAfter, cause, explanation, shedding?.cause);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  gate.state.onRejection(error.rejectionCause, explanation, now);
  return error;
}

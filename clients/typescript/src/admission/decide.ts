/**
 * Admits or rejects one call, and lets it wait if the decision needs that. Times are in
 * milliseconds. See "Decide" in docs/internals/protocol.md.
 *
 * `new Ticket(0, ...)` admits a call with generation 0, which counts only in the totals.
 */

import { RejectedError, type RejectionCause, type State } from "../base/errors.js";
import { onAbort } from "../base/signals.js";
import { awaited } from "../base/time.js";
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

export type Decision = Ticket | RejectedError;

/** A call that asks for admission. */
interface Caller {
  readonly askedAt: number;
  /** The call's timeout, or `Infinity`. */
  readonly timeout: number;
  readonly signal: AbortSignal | undefined;
  /** The running call of the same circuit inside which this call has begun. */
  readonly outer: Ticket | undefined;
  /** The call waits for probes until this time at most. The first such wait sets the time. */
  siblingDeadline: number;
  /** Until when the call was last told to wait for a probe. Minus infinity if it never was. */
  detainedUntil: number;
  /** When the wait for a view, a hold or a permit began. A wait for a probe renews it. */
  since: number;
  /** The time that the call has, as a duration. The waits from `since` on take a fraction of it. */
  deadline: number;
}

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
  const { outer } = gate.nesting;
  // The cluster needs the timeout of calls to find an adaptive circuit's limit.
  if (timeout < Infinity && !outer?.isOfProbe) gate.recorder.load.noteTimeout(timeout);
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
  const answer = decide(gate, now, caller);
  if (typeof answer !== "number") return answer;
  return awaited(wait(gate, answer, caller, obeysSignal));
}

/** Makes the protocol's numbered checks. Returns the decision, or until when the call waits. */
function decide(gate: Gate, now: number, caller: Caller): Decision | number {
  const { state } = gate;
  const { view } = state;
  const { outer } = caller;

  // 1. A call inside a probe, or inside an overdue sibling of one, is admitted.
  if (outer?.isOfProbe) return start(gate, new Ticket(0, "", now), outer);

  // 2. Without a current view, the call waits for one. If none comes, a last known mode applies.
  const waitUntil = endOfWait(gate, caller, VIEW_PART);
  const viewAt = awaitView(gate, now, caller, waitUntil);
  if (now < viewAt) return viewAt;
  const slotOwner = outer?.sharesSlot(view, state.cluster) ? outer : undefined;
  // `offlineBreaker` can put a last known mode into force, so it must run first.
  const breaker = state.offlineBreaker(now);
  const forcing = state.lastKnownMode.forcing(now);
  if (forcing?.admit === "none")
    return reject(gate, now, forcing.state, forcing.reason, forcing.retryAt - now, "forced");
  if (forcing) return start(gate, new Ticket(view.generation, state.cluster, now), slotOwner);

  // 3. The offline breaker decides in place of the cluster.
  if (breaker) return decideOffline(gate, breaker, now, caller, slotOwner);

  // 4. During a hold, the call waits. It is rejected if its wait runs out.
  if (state.hold) {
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
  if (view.admit === "ask") return decideProbe(gate, now, caller, slotOwner);

  // 7. Shedding and its limit. An inner call shares the slot of its outer call.
  const { shedding } = view;
  if (shedding) {
    if (shedding.isDown) state.endSilence(now);
    if (!slotOwner && !gate.recorder.load.admits(now, shedding.share))
      return reject(gate, now, view.state, shedding.reason, gate.backlog.add(shedding, now), "shedding");
  }

  // 8. A ramp, which does not apply during shedding.
  if (!shedding && now < view.rampUntil && Math.random() >= view.admittedShare(now))
    return reject(gate, now, view.state, "the circuit has just closed", RETRY_SOON, "ramp");

  // 9. Throttle, and 10. Admit.
  return admitUnlessThrottled(gate, now, slotOwner);
}

/** An inner call passes with its outer call. */
function admitUnlessThrottled(gate: Gate, now: number, slotOwner: Ticket | undefined): Decision {
  const { state } = gate;
  const throttle = !slotOwner && state.throttle(now);
  if (throttle) {
    const wait = throttle.wait(now);
    if (wait > 0) return reject(gate, now, "closed", undefined, wait, "unanswered");
    throttle.admittedAt = now;
  }
  return start(gate, new Ticket(state.view.generation, state.cluster, now), slotOwner);
}

/** Sleeps until `until` or a change of the circuit, and decides again, until there is an answer. */
async function wait(gate: Gate, until: number, caller: Caller, obeysSignal: boolean): Promise<Decision> {
  const { changes } = gate.state;
  const { clock } = gate.context;
  const { deadline, signal } = caller;
  const forget = signal && onAbort(signal, () => changes.notify());
  gate.waiters++;
  try {
    let answer: Decision | number = until;
    while (typeof answer === "number") {
      await changes.wait(answer - clock.now());
      if (signal?.aborted && obeysSignal) throw signal.reason;
      const now = clock.now();
      if (answer === caller.detainedUntil) {
        // After its wait for a probe, the call can need a permit itself.
        caller.since = now;
        caller.deadline = Math.min(deadline, (answer - now) / PERMIT_PART);
      }
      if (signal?.aborted) caller.siblingDeadline = 0;
      answer = decide(gate, now, caller);
    }
    if (answer instanceof Ticket) answer.waited = answer.began - caller.askedAt;
    return answer;
  } finally {
    gate.waiters--;
    forget?.();
  }
}

/** Returns when a wait ends that may take the fraction `part` of the call's time. */
function endOfWait(gate: Gate, { since, deadline }: Caller, part: number): number {
  const { unreachable, settings } = gate.context;
  return unreachable ? since : since + Math.min(deadline * part, settings.acquireTimeout);
}

/**
 * Returns until when the call waits for a view, at most until about `limit`. If the wait ends
 * without one, a last known mode takes effect.
 */
function awaitView(gate: Gate, now: number, caller: Caller, limit: number): number {
  const { state, registration } = gate;
  const { view, lastKnownMode, search } = state;
  const freshAt = state.feed?.need(now) ?? 0;
  if (!view.missing && !freshAt) return 0;
  // An offline or forced circuit waits only for a node that has yet to tell its mode.
  if (state.isOffline(now)) {
    if (!view.missing || !search?.expectsMode()) return 0;
  } else if (lastKnownMode.forcing(now) && !search?.expectsMode()) return 0;
  if (view.missing) registration.onCall(now);
  // A new client needs time before its first request, for example to load code. That time is added
  // to the wait, but can at most double it.
  const start = Math.max(Math.min(gate.context.startedAt, limit) - caller.since, 0);
  const until = Math.min(limit + start, view.missing ? registration.awaitUntil : freshAt);
  if (now < until) search?.speedUp(now, Math.min(until, limit) - caller.since);
  else lastKnownMode.obey();
  return until;
}

/** Decides a call of a half-open circuit, which needs a permit. */
function decideProbe(
  gate: Gate,
  now: number,
  caller: Caller,
  slotOwner: Ticket | undefined,
): Decision | number {
  const { permits } = gate;
  const { view, probes, retryDelay } = gate.state;
  if (probes.coversCall(now)) return start(gate, new Ticket(0, "", now), slotOwner);
  // A grant lacks a permit if the call is no probe.
  const grant = permits.take();
  if (grant) {
    const { generation, cluster, permit } = grant;
    const ticket = new Ticket(generation, cluster, now, permit);
    return permit ? startProbe(gate, ticket, slotOwner, probes, caller) : start(gate, ticket, slotOwner);
  }
  const waitUntil = endOfWait(gate, caller, PERMIT_PART);
  // No permit can come in time: the client may not ask again before `askAt`, or the wait is over.
  if (now < permits.askAt || now >= waitUntil) {
    const canWait = now < caller.siblingDeadline && !gate.context.unreachable;
    if (canWait && probes.detains(caller.askedAt)) return decideSibling(gate, probes, now, caller);
    const error = reject(gate, now, view.state, view.reason, retryDelay.next(now, permits.askAt - now));
    // A call that has waited does not count as the cause of a cancellation, because its deadline
    // can cancel the probe by itself.
    if (!hasWaited(caller)) probes.onRejected(error, caller.askedAt, now);
    return error;
  }
  permits.ask();
  return waitUntil;
}

/** Decides while the cluster does not: by the setting `onUnreachable`, or the offline breaker. */
function decideOffline(
  gate: Gate,
  breaker: OfflineBreaker,
  now: number,
  caller: Caller,
  slotOwner: Ticket | undefined,
): Decision | number {
  const { suspended, unansweredAt } = gate.state;
  // Only an answer about a permit hands the decision back, so keep asking in the background.
  if (now >= Math.max(unansweredAt, gate.permits.askAt) && !gate.state.isOffline(now)) gate.permits.ask();
  const choice = gate.state.offlineChoice();
  if (choice === "reject") {
    return reject(
      gate,
      now,
      "open",
      "the cluster does not decide about this circuit now",
      OFFLINE_RETRY,
      "offline",
    );
  }
  const state = gate.state.at(now);
  // A standalone client was set up without a cluster, so its rejections do not say "offline".
  const cause = suspended ? "suspended" : gate.context.standalone ? undefined : "offline";
  if (choice === "allow" || state === "closed") return admitUnlessThrottled(gate, now, slotOwner);
  if (state === "open") return reject(gate, now, state, breaker.reason, breaker.retryAt - now, cause);
  // The breaker is half-open, and treats inner calls and siblings as `decideProbe` does.
  if (breaker.probes.coversCall(now)) return start(gate, new Ticket(0, "", now), slotOwner);
  if (breaker.probe) {
    if (now < caller.siblingDeadline && breaker.probes.detains(caller.askedAt))
      return decideSibling(gate, breaker.probes, now, caller);
    const error = reject(gate, now, state, breaker.reason, gate.state.retryDelay.next(now), cause);
    if (!hasWaited(caller)) breaker.probes.onRejected(error, caller.askedAt, now);
    return error;
  }
  // This call becomes the breaker's probe. If it hangs, another call may probe at `retryAt`.
  breaker.retryAt = now + PROBE_WAIT_LIMIT;
  return (breaker.probe = startProbe(gate, new Ticket(0, "", now), slotOwner, breaker.probes, caller));
}

/** A sibling waits until it is overdue. Then it passes if few others have, or keeps waiting. */
function decideSibling(gate: Gate, probes: Probes, now: number, caller: Caller): Ticket | number {
  const { askedAt, timeout } = caller;
  const waitLimit = timeout < Infinity ? timeout + SIBLING_GRACE : SIBLING_WAIT_LIMIT;
  caller.siblingDeadline = Math.min(caller.siblingDeadline, now + waitLimit);
  const overdueAt = askedAt + Math.min(timeout * PERMIT_PART, PROBE_WAIT_LIMIT);
  if (now < overdueAt) return (caller.detainedUntil = overdueAt);
  const probe = probes.letPass(askedAt);
  if (!probe) return (caller.detainedUntil = caller.siblingDeadline);
  const ticket = new Ticket(0, "", now);
  // The inner calls of this sibling pass too, for as long as that probe runs.
  ticket.beside = probe;
  return start(gate, ticket, undefined);
}

function startProbe(
  gate: Gate,
  ticket: Ticket,
  slotOwner: Ticket | undefined,
  probes: Probes,
  caller: Caller,
): Ticket {
  ticket.probes = probes;
  probes.begin(ticket, hasWaited(caller));
  if (caller.signal) probes.watch(ticket, caller.signal, gate.context.clock);
  return start(gate, ticket, slotOwner);
}

/** Begins to count an admitted call. `slotOwner` is the outer call whose slot it shares. */
function start(gate: Gate, ticket: Ticket, slotOwner: Ticket | undefined): Ticket {
  ticket.slotOwner = slotOwner;
  gate.recorder.begin(ticket);
  if (ticket.canShare) gate.nesting.begin();
  return ticket;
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
  const explanation = gate.state.explanationOf(cause);
  const sheddingCause = cause === "shedding" ? gate.view.shedding?.cause : undefined;
  const error = new RejectedError(gate.label, state, reason, retryAfter, cause, explanation, sheddingCause);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  gate.state.onRejection(error.rejectionCause, now);
  return error;
}

function hasWaited({ detainedUntil }: Caller): boolean {
  return detainedUntil > -Infinity;
}

/**
 * Admits or rejects one call, and lets it wait if the decision needs that.
 *
 * The client decides from memory, by the circuit's view. Some calls must wait first: for the first
 * view, for the end of a hold, or for a permit. A wait takes at most a second by default, and only
 * a part of the call's deadline. For example, a call with a deadline in 200 ms waits for at most
 * 20 ms for a view, and 50 ms for a permit. Only a sibling can wait longer. After each wait, the
 * checks begin again.
 *
 * Terms:
 *
 * - The *gate* is all that one process knows about one circuit. It admits or rejects its calls.
 * - A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
 *   them.
 * - A *ticket* is the record of an admission, with which the end of the call is counted.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *sibling* is a call that begins together with a probe, and may have to wait for it. It is
 *   *overdue* when it has waited too long. A few overdue siblings pass without a permit.
 * - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
 *   enough to open the circuit.
 * - The *offline breaker* is a circuit breaker in this process. It decides while the cluster
 *   cannot, and during a suspension, in which the cluster stops this client alone.
 * - A *mode* is an operator's order, such as `forced_open`. A *heard* mode comes from a node
 *   without a quorum, which is a node that is cut off from the majority.
 * - A *ramp* admits a rising share of the calls after the circuit has closed.
 * - *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
 *   them, or limits how many run at a time.
 * - A *slot* is the place of one running call under the limit of an adaptive circuit. An *inner*
 *   call begins inside another call of the same circuit, and shares the slot of that outer call.
 *
 * A ticket with generation 0 counts only in the circuit's statistics, and changes no state. Times
 * are in milliseconds. See "Decide" and "Waits" in docs/internals/protocol.md.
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

/** The deadline of a signal cannot be read, so the client assumes this one. */
const SIGNAL_DEADLINE = 500;
/**
 * The parts of its deadline for which a call waits at most: for a view or a hold, and for a permit.
 */
const VIEW_PART = 0.1;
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
  readonly timeout: number;
  readonly signal: AbortSignal | undefined;
  /** The running call of the same circuit inside which this call has begun. */
  readonly outer: Ticket | undefined;
  /** The call waits for probes until this time at most. The first such wait sets the time. */
  siblingDeadline: number;
  /** The end of the call's last wait for a probe. Minus infinity if it has not waited for one. */
  detainedUntil: number;
  /** From when the waits for a view, a hold and a permit count. A wait for a probe renews it. */
  since: number;
  /** The time span of which those waits may take a part. */
  deadline: number;
}

/**
 * Admits or rejects a call. The result is a promise only if the call must wait. `timeout` is the
 * call's deadline in milliseconds, or `Infinity`. With `obeysSignal`, an abort of `signal` rejects
 * the promise.
 */
export function admit(
  gate: Gate,
  timeout: number,
  signal: AbortSignal | undefined,
  obeysSignal: boolean,
): Decision | Promise<Decision> {
  const now = gate.context.clock.now();
  const { outer } = gate.nesting;
  if (timeout < Infinity && !outer?.isOfProbe) gate.recorder.load.timeout = timeout;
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

/**
 * The ordered list of "Decide". Returns the answer, or the time until which the caller waits for a
 * change.
 */
function decide(gate: Gate, now: number, caller: Caller): Decision | number {
  const { state } = gate;
  const { view } = state;
  const { outer } = caller;

  // 1. Inside a probe.
  if (outer?.isOfProbe) return start(gate, new Ticket(0, "", now), outer);

  // 2. View, or a mode that was heard without a quorum.
  const waitUntil = endOfWait(gate, caller, VIEW_PART);
  const viewAt = awaitView(gate, now, caller, waitUntil);
  if (now < viewAt) return viewAt;
  const slotOwner = outer?.sharesSlot(view, state.cluster) ? outer : undefined;
  // This call can put a heard mode into force. While such a mode lasts, it returns no breaker.
  const breaker = state.offlineBreaker(now);
  const forcing = state.heard.forcing(now);
  if (forcing?.admit === "none")
    return reject(gate, now, forcing.state, forcing.reason, forcing.retryAt - now, "forced");
  if (forcing) return start(gate, new Ticket(view.generation, state.cluster, now), slotOwner);

  // 3. Offline breaker.
  if (breaker) return decideOffline(gate, breaker, now, caller, slotOwner);

  // 4. Hold.
  if (state.hold) {
    if (now < waitUntil) return Math.min(waitUntil, state.hold.until);
    return reject(gate, now, view.state, state.hold.reason, RETRY_SOON, "hold");
  }

  // 5. Open.
  if (view.admit === "none") {
    const retryAfter = now < view.retryAt ? view.retryAt - now : state.advice.next(now);
    return reject(gate, now, view.state, view.reason, retryAfter, view.modeUntil ? "forced" : undefined);
  }

  // 6. Half-open.
  if (view.admit === "ask") return decideProbe(gate, now, caller, slotOwner);

  // 7. Shedding and limit. An inner call passes.
  const { shedding } = view;
  if (shedding) {
    if (shedding.isDown) state.endSilence(now);
    if (!slotOwner && !gate.recorder.load.admits(now, shedding.share))
      return reject(gate, now, view.state, shedding.reason, gate.backlog.add(shedding, now), "shedding");
  }

  // 8. Ramp, only without shedding.
  if (!shedding && now < view.rampUntil && Math.random() >= view.admittedShare(now))
    return reject(gate, now, view.state, "the circuit has just closed", RETRY_SOON, "ramp");

  // 9. Admit.
  return start(gate, new Ticket(view.generation, state.cluster, now), slotOwner);
}

/** Sleeps until `until` or a change of the circuit, and decides again, until there is an answer. */
async function wait(gate: Gate, until: number, caller: Caller, obeysSignal: boolean): Promise<Decision> {
  const { changes } = gate.state;
  const { clock } = gate.context;
  const { deadline, signal } = caller;
  const forget = signal && onAbort(signal, () => changes.notify());
  try {
    let answer: Decision | number = until;
    while (typeof answer === "number") {
      await changes.wait(answer - clock.now());
      if (signal?.aborted && obeysSignal) throw signal.reason;
      const now = clock.now();
      if (answer === caller.detainedUntil) {
        // The call is decided again, and can need a permit of its own.
        caller.since = now;
        caller.deadline = Math.min(deadline, (answer - now) / PERMIT_PART);
      }
      if (signal?.aborted) caller.siblingDeadline = 0;
      answer = decide(gate, now, caller);
    }
    if (answer instanceof Ticket) answer.waited = answer.began - caller.askedAt;
    return answer;
  } finally {
    forget?.();
  }
}

/** The end of a wait for at most this part of the deadline. */
function endOfWait(gate: Gate, { since, deadline }: Caller, part: number): number {
  const { unreachable, settings } = gate.context;
  return unreachable ? since : since + Math.min(deadline * part, settings.acquireTimeout);
}

/**
 * Returns until when the caller waits for a view. A time that has passed means no wait. `limit` is
 * the end that the caller's deadline allows. If the wait ends without a view, a heard mode takes
 * effect.
 */
function awaitView(gate: Gate, now: number, caller: Caller, limit: number): number {
  const { state, registration } = gate;
  const { view, heard, search } = state;
  const freshAt = state.feed?.need(now) ?? 0;
  if (!view.missing && !freshAt) return 0;
  if (state.isOffline(now)) {
    if (!view.missing || !search?.expectsMode()) return 0;
  } else if (heard.forcing(now) && !search?.expectsMode()) return 0;
  if (view.missing) registration.onCall(now);
  // The client's own start, such as the loading of code, can at most double the wait.
  const start = Math.max(Math.min(gate.context.startedAt, limit) - caller.since, 0);
  const until = Math.min(limit + start, view.missing ? registration.awaitUntil : freshAt);
  if (now < until) search?.hurry(now, Math.min(until, limit) - caller.since);
  else heard.obey();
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
  const { view, probes, advice } = gate.state;
  if (probes.coversCall(now)) return start(gate, new Ticket(0, "", now), slotOwner);
  const grant = permits.take();
  if (grant) {
    const { generation, cluster, permit } = grant;
    const ticket = new Ticket(generation, cluster, now, permit);
    return permit ? startProbe(gate, ticket, slotOwner, probes, caller) : start(gate, ticket, slotOwner);
  }
  const waitUntil = endOfWait(gate, caller, PERMIT_PART);
  if (now < permits.askAt || now >= waitUntil) {
    const canWait = now < caller.siblingDeadline && !gate.context.unreachable;
    if (canWait && probes.detains(caller.askedAt)) return decideSibling(gate, probes, now, caller);
    const error = reject(gate, now, view.state, view.reason, advice.next(now, permits.askAt - now));
    if (!hasWaited(caller)) probes.onRejected(error, caller.askedAt, now);
    return error;
  }
  permits.ask();
  return waitUntil;
}

/** Decides a call by the offline breaker, or as `onUnreachable` says. */
function decideOffline(
  gate: Gate,
  breaker: OfflineBreaker,
  now: number,
  caller: Caller,
  slotOwner: Ticket | undefined,
): Decision | number {
  const { view, cluster, suspended, unansweredAt } = gate.state;
  // The circuit keeps asking for a permit, but the call does not wait for the answer.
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
  const cause = suspended ? "suspended" : gate.context.standalone ? undefined : "offline";
  if (choice === "allow" || state === "closed")
    return start(gate, new Ticket(view.generation, cluster, now), slotOwner);
  if (state === "open") return reject(gate, now, state, breaker.reason, breaker.retryAt - now, cause);
  if (breaker.probes.coversCall(now)) return start(gate, new Ticket(0, "", now), slotOwner);
  if (breaker.probe) {
    if (now < caller.siblingDeadline && breaker.probes.detains(caller.askedAt))
      return decideSibling(gate, breaker.probes, now, caller);
    const error = reject(gate, now, state, breaker.reason, gate.state.advice.next(now), cause);
    if (!hasWaited(caller)) breaker.probes.onRejected(error, caller.askedAt, now);
    return error;
  }
  breaker.retryAt = now + PROBE_WAIT_LIMIT;
  return (breaker.probe = startProbe(gate, new Ticket(0, "", now), slotOwner, breaker.probes, caller));
}

/** The rejection of this call would cancel a probe, so the call waits or passes. */
function decideSibling(gate: Gate, probes: Probes, now: number, caller: Caller): Ticket | number {
  const { askedAt, timeout } = caller;
  const waitLimit = timeout < Infinity ? timeout + SIBLING_GRACE : SIBLING_WAIT_LIMIT;
  caller.siblingDeadline = Math.min(caller.siblingDeadline, now + waitLimit);
  const overdueAt = askedAt + Math.min(timeout * PERMIT_PART, PROBE_WAIT_LIMIT);
  if (now < overdueAt) return (caller.detainedUntil = overdueAt);
  const probe = probes.letPass(askedAt);
  if (!probe) return (caller.detainedUntil = caller.siblingDeadline);
  const ticket = new Ticket(0, "", now);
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
  if (cause !== "forced" && cause !== "ramp" && cause !== "shedding") {
    gate.state.own.add(1, false, gate.state.view.offline, now);
  }
  const retryAfter = delay < Infinity ? Math.max(Math.ceil(delay), 0) : undefined;
  // In an outage each call is rejected, and a stack trace would be most of the cost.
  const { stackTraceLimit } = Error;
  Reflect.set(Error, "stackTraceLimit", 0);
  const shedding = gate.state.view.shedding?.explanation ?? "";
  const error = new RejectedError(gate.label, state, reason, retryAfter, cause, shedding);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  gate.state.onRejection(error.rejectionCause);
  return error;
}

/** Whether the caller has waited for a probe. */
function hasWaited({ detainedUntil }: Caller): boolean {
  return detainedUntil > -Infinity;
}

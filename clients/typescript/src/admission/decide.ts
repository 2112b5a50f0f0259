/**
 * Admits or rejects one call, and lets it wait if the decision needs that.
 *
 * The client decides from memory, by the last view that the cluster has sent. Some calls must wait
 * first: for the first view, for the end of a hold, or for a permit. After each wait, the checks
 * begin again.
 *
 * Such a wait takes at most a second by default. A call with a deadline waits for at most a tenth
 * of its time for a view or a hold, and a quarter for a permit. So a call that has 200 ms waits for
 * at most 20 ms for a view, and 50 ms for a permit. A sibling can wait longer for its probe.
 *
 * Terms:
 *
 * - The *gate* is the object that has all that one process knows about one circuit.
 * - A *view* is the cluster's message about one circuit. It tells the client whether to admit
 *   calls, and when to report their outcomes.
 * - A *ticket* is the record that a call gets when it is admitted. The client needs it to count the
 *   call's outcome.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *sibling* is a call that begins together with a probe of its circuit. Its rejection can make
 *   the program cancel the probe, so a sibling may have to wait for the probe instead.
 * - A *hold* begins when this client alone has had enough failures in a row to open the circuit.
 *   New calls then wait until the cluster has answered the report of these failures.
 * - The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls
 *   while the cluster cannot. It also decides during a *suspension*, which is the cluster's order
 *   that this client alone rejects its calls, because only they fail.
 * - A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
 *   *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
 *   without a quorum, and can be out of date. The client obeys it only if it finds no node with a
 *   quorum.
 * - *Shedding* is how an adaptive circuit rejects calls without opening. It admits only a fraction
 *   of the calls, or sets a *limit* on how many run at a time.
 * - A *slot* is the place of one running call, while an adaptive circuit limits how many run at a
 *   time. An *inner* call begins inside another call of the same circuit, the *outer* call. It uses
 *   the slot of the outer call.
 *
 * A ticket begins with a *generation*, a number that the cluster raises with each change of the
 * circuit's state. Only calls of the current generation can change the state. So a call that gets
 * `new Ticket(0, ...)` counts only in the circuit's statistics.
 *
 * Times are in milliseconds. See "Decide" and "Waits" in docs/internals/protocol.md.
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

/**
 * An `AbortSignal` does not tell when it will abort. So the client assumes that a call with a
 * signal has this much time.
 */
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
  /**
   * When the wait for a view, a hold or a permit began. After a wait for a probe, it begins anew.
   */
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
 * Makes the checks in their order. They have the same numbers in all Brama clients. Returns the
 * decision, or the time until which the call must wait before it is checked again.
 */
function decide(gate: Gate, now: number, caller: Caller): Decision | number {
  const { state } = gate;
  const { view } = state;
  const { outer } = caller;

  // 1. A call that begins inside a probe of its circuit is admitted. Otherwise the probe would
  // fail. The same holds inside a sibling that was admitted beside a running probe.
  if (outer?.isOfProbe) return start(gate, new Ticket(0, "", now), outer);

  // 2. Without a current view, the call waits for one. If none comes, a heard mode applies.
  const waitUntil = endOfWait(gate, caller, VIEW_PART);
  const viewAt = awaitView(gate, now, caller, waitUntil);
  if (now < viewAt) return viewAt;
  // An outer call lends its slot only until the circuit's state changes, or until too many of its
  // inner calls have failed.
  const slotOwner = outer?.sharesSlot(view, state.cluster) ? outer : undefined;
  // `forcing` is the view with the heard mode, while the client obeys one. `offlineBreaker` can put
  // a heard mode into force, so it must run first. While such a mode lasts, there is no breaker.
  const breaker = state.offlineBreaker(now);
  const forcing = state.heard.forcing(now);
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
    // The open period can be over before the half-open view arrives. `advice` then chooses the time
    // to retry, which grows while callers keep returning.
    const retryAfter = now < view.retryAt ? view.retryAt - now : state.advice.next(now);
    return reject(gate, now, view.state, view.reason, retryAfter, view.modeUntil ? "forced" : undefined);
  }

  // 6. The circuit is half-open: the client must ask the cluster for a permit.
  if (view.admit === "ask") return decideProbe(gate, now, caller, slotOwner);

  // 7. Shedding and its limit can reject the call. An inner call passes, because it uses the slot
  // of its outer call.
  const { shedding } = view;
  if (shedding) {
    // `isDown` means that the dependency is down, and the circuit admits only a trickle of calls.
    // The program's observers are then told "open", or "half_open" if no call has come for some
    // time. `endSilence` notes that a call has come.
    if (shedding.isDown) state.endSilence(now);
    // `load` applies the fraction and the limit. `backlog` gives each rejected call its own time to
    // retry, so that they return one after another.
    if (!slotOwner && !gate.recorder.load.admits(now, shedding.share))
      return reject(gate, now, view.state, shedding.reason, gate.backlog.add(shedding, now), "shedding");
  }

  // 8. A ramp is a time after the circuit has closed, in which it admits a rising fraction of the
  // calls. It rejects the others at random, and does not apply during shedding.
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
        // The call has waited for a probe. It can now need a permit itself, and gets new time to
        // wait for one.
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

/** Returns when a wait ends that may take the fraction `part` of the call's time. */
function endOfWait(gate: Gate, { since, deadline }: Caller, part: number): number {
  const { unreachable, settings } = gate.context;
  return unreachable ? since : since + Math.min(deadline * part, settings.acquireTimeout);
}

/**
 * Returns until when the call waits for a view. A time that has passed means no wait. `limit` is
 * the latest end that the call's deadline allows. If the wait ends without a view, a heard mode
 * takes effect.
 */
function awaitView(gate: Gate, now: number, caller: Caller, limit: number): number {
  const { state, registration } = gate;
  const { view, heard, search } = state;
  // `feed` fetches the views. `freshAt` is 0 if the known view is current, and else the end of the
  // wait for a new one. `search` asks further nodes, and can bring a heard mode.
  const freshAt = state.feed?.need(now) ?? 0;
  if (!view.missing && !freshAt) return 0;
  // An offline client, or one that obeys a heard mode, does not wait. The exception is that a node
  // without a quorum has yet to say whether the circuit has a mode.
  if (state.isOffline(now)) {
    if (!view.missing || !search?.expectsMode()) return 0;
  } else if (heard.forcing(now) && !search?.expectsMode()) return 0;
  // A circuit is missing while the cluster does not have it. The call asks to create it there.
  if (view.missing) registration.onCall(now);
  // A new client needs time before its first request, for example to load code. That time is added
  // to the wait, but can at most double it.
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
  // If an earlier probe has made an inner call that the client could not recognize, all calls are
  // admitted while a probe runs.
  if (probes.coversCall(now)) return start(gate, new Ticket(0, "", now), slotOwner);
  // A grant is the cluster's yes to an earlier request. It lacks a permit if the call is no probe.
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
    // `detains` says that this call is a sibling, in a program that has cancelled probes before.
    if (canWait && probes.detains(caller.askedAt)) return decideSibling(gate, probes, now, caller);
    const error = reject(gate, now, view.state, view.reason, advice.next(now, permits.askAt - now));
    // If a probe is cancelled soon after this rejection, later siblings wait. A call that has
    // waited is no such evidence, because its deadline can cancel the probe by itself.
    if (!hasWaited(caller)) probes.onRejected(error, caller.askedAt, now);
    return error;
  }
  permits.ask();
  return waitUntil;
}

/**
 * Decides about a call while the cluster does not. The setting `onUnreachable` can allow or reject
 * all calls. By default, the offline breaker decides.
 */
function decideOffline(
  gate: Gate,
  breaker: OfflineBreaker,
  now: number,
  caller: Caller,
  slotOwner: Ticket | undefined,
): Decision | number {
  const { view, cluster, suspended, unansweredAt } = gate.state;
  // From `unansweredAt` on, the breaker decides because requests for permits get no answer. While
  // the client still reaches the cluster, it keeps asking, because an answer hands the decision
  // back. The call does not wait for the answer.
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
  if (choice === "allow" || state === "closed")
    return start(gate, new Ticket(view.generation, cluster, now), slotOwner);
  if (state === "open") return reject(gate, now, state, breaker.reason, breaker.retryAt - now, cause);
  // The breaker is half-open, and treats inner calls and siblings as `decideProbe` does.
  if (breaker.probes.coversCall(now)) return start(gate, new Ticket(0, "", now), slotOwner);
  if (breaker.probe) {
    if (now < caller.siblingDeadline && breaker.probes.detains(caller.askedAt))
      return decideSibling(gate, breaker.probes, now, caller);
    const error = reject(gate, now, state, breaker.reason, gate.state.advice.next(now), cause);
    if (!hasWaited(caller)) breaker.probes.onRejected(error, caller.askedAt, now);
    return error;
  }
  // This call becomes the breaker's probe. If it hangs, another call may probe at `retryAt`.
  breaker.retryAt = now + PROBE_WAIT_LIMIT;
  return (breaker.probe = startProbe(gate, new Ticket(0, "", now), slotOwner, breaker.probes, caller));
}

/**
 * Decides about a sibling, whose rejection would cancel a probe. It waits until it is *overdue*:
 * for 30 s, or for a quarter of its timeout. Then it is admitted without a permit, or keeps waiting
 * if eight other siblings of that probe have been.
 */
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
  // A probe, an admitted sibling and a call with its own slot let their inner calls pass. `nesting`
  // finds inner calls only while such a call runs.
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
  // If the circuit admits only a few calls, consumers of queues now pause for 0.5 to 5 s.
  backOff(gate, now, delay);
  if (cause !== "forced" && cause !== "ramp" && cause !== "shedding") {
    // `own` simulates a breaker that sees only this client's calls, and says how soon the offline
    // breaker probes again. It counts this call as one that would have failed.
    gate.state.own.add(1, false, gate.state.view.offline, now);
  }
  const retryAfter = delay < Infinity ? Math.max(Math.ceil(delay), 0) : undefined;
  // In an outage each call is rejected, and a stack trace would be most of the cost.
  const { stackTraceLimit } = Error;
  Reflect.set(Error, "stackTraceLimit", 0);
  const shedding = gate.state.view.shedding?.explanation ?? "";
  const error = new RejectedError(gate.label, state, reason, retryAfter, cause, shedding);
  Reflect.set(Error, "stackTraceLimit", stackTraceLimit);
  gate.state.onRejection(error.rejectionCause, now);
  return error;
}

/** Whether the caller has waited for a probe. */
function hasWaited({ detainedUntil }: Caller): boolean {
  return detainedUntil > -Infinity;
}

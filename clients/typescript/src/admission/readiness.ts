/**
 * Says when this process should try its next call.
 *
 * A consumer of a queue should take no messages while its calls would be rejected. But it cannot
 * wait for the circuit to close. Only a call shows that the dependency is back, and if all
 * consumers wait, nobody makes that call. So this module gives the consumer a *pause* that ends by
 * itself. When no pause is left, the circuit is *ready*. There are three cases:
 *
 * - The circuit is healthy, or only limits an overload. It is ready.
 * - The circuit is open, and rejects all calls. The pause is the rest of the open period. If the
 *   circuit opened 20 s ago for 60 s, the pause is 60 - 20 = 40 s.
 * - The circuit admits only a few calls, and the process cannot know which. That is so while it is
 *   half-open, and during a stop. Such a circuit is ready until it rejects a call. The rejection
 *   begins a pause, the *backoff*. The backoff lasts for the rejection's time to retry, but at
 *   least 0.5 s and at most 5 s. It ends early if the circuit's state changes or the stop ends.
 *
 * A pause is only advice. A call that the program makes during a pause is decided as usual.
 *
 * Terms:
 *
 * - The *gate* is the object that has all that one process knows about one circuit.
 * - A *view* is the cluster's message about one circuit. It tells the client whether to admit
 *   calls, and when to report their outcomes.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *hold* begins when this client alone has had enough failures in a row to open the circuit.
 *   New calls then wait until the cluster has answered the report of these failures.
 * - The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls
 *   while the cluster cannot. It also decides during a *suspension*, which is the cluster's order
 *   that this client alone rejects its calls, because only they fail.
 * - A *mode* is an operator's order that overrules the policy, such as `forced_open`. A node has a
 *   *quorum* while it is in touch with a majority of the nodes. A *heard* mode comes from a node
 *   without a quorum, and can be out of date. The client obeys it only if it finds no node with a
 *   quorum.
 * - A *stop* is an adaptive circuit's answer to an outage. The circuit stays closed, but admits
 *   only a trickle of calls.
 * - A client is *offline* when it has had no working cluster for some time, by default 3 s. A
 *   single circuit is also offline when its requests for permits have had no answer for that time.
 * - A circuit is *missing* while the cluster does not have it. A client *registers* the circuit to
 *   create it there.
 * - A *stream* is a lasting connection on which a node sends each changed view at once.
 *
 * Times are in milliseconds. See "Readiness" in docs/internals/protocol.md.
 */

import { onAbort } from "../base/signals.js";
import { awaited, Signal } from "../base/time.js";
import type { Gate } from "./gate.js";
import type { CircuitState } from "./state.js";

/**
 * The shortest backoff. It is also the pause if the open period has passed, but the view still says
 * that the circuit is open.
 */
const SHORTEST_BACKOFF = 500;
/** The longest backoff. It is also the pause that is stated if the real one has no end. */
const LONGEST_BACKOFF = 5000;
/** The pause, and the time to retry, of an offline client that is set to reject all calls. */
export const OFFLINE_RETRY = 1000;

/** A pause in milliseconds, or "backoff" if the circuit is ready until it rejects a call. */
type Pause = number | "backoff";

/** The whole milliseconds until the circuit is ready, or 0. */
export function readyIn(gate: Gate, now: number): number {
  if (wouldAwaitView(gate, now)) return 0;
  const { state } = gate;
  const pause = pauseOf(gate, now);
  return Math.ceil(pause === "backoff" ? Math.max((state.breaker ?? state).backoffEnd - now, 0) : pause);
}

/**
 * Begins the backoff after a rejection, if the circuit is one that admits a few calls. `retryAfter`
 * is the rejection's time to retry.
 */
export function backOff(gate: Gate, now: number, retryAfter: number): void {
  if (pauseOf(gate, now) !== "backoff") return;
  const { state } = gate;
  (state.breaker ?? state).backoffEnd =
    now + Math.min(Math.max(retryAfter, SHORTEST_BACKOFF), LONGEST_BACKOFF);
}

/**
 * Waits until the circuit is ready, for at most `timeout`, or until the client is closed. Says
 * whether it is ready. An abort of `signal` rejects the promise.
 */
export async function waitReady(
  gate: Gate,
  timeout: number,
  signal: AbortSignal | undefined,
): Promise<boolean> {
  const { context } = gate;
  let now = context.clock.now();
  let pause = readyIn(gate, now);
  if (pause === 0) return true;
  // A closed client does not wait. But it lets the event loop run once. Otherwise a program that
  // calls this function in a loop would block its process.
  if (context.hasEnded) await awaited(new Signal().wait(1));
  const deadline = now + timeout;
  while (pause > 0 && now < deadline && !context.hasEnded) {
    await sleep(gate, Math.min(pause, deadline - now, handoverAt(gate, now) - now), signal);
    signal?.throwIfAborted();
    now = context.clock.now();
    pause = readyIn(gate, now);
  }
  return pause === 0;
}

/** Ends after `delay`, at a change of the circuit, or when `signal` aborts. */
async function sleep(
  { context, state }: Gate,
  delay: number,
  signal: AbortSignal | undefined,
): Promise<void> {
  const stops: (() => void)[] = [];
  await awaited(
    new Promise<void>((wake) => {
      stops.push(context.clock.after(delay, wake), state.changes.listen(wake));
      if (signal) stops.push(onAbort(signal, wake));
    }),
  );
  for (const stop of stops) stop();
}

/**
 * Whether the next call would wait for a view, because the circuit is missing or its view is out of
 * date. Such a circuit counts as ready. This function sends no request.
 */
function wouldAwaitView({ state, registration, context }: Gate, now: number): boolean {
  // `feed` fetches the views. `search` asks further nodes, and can bring a heard mode.
  const { view, heard, search, feed } = state;
  if (!(view.missing ? registration.isAwaited(now) : now < (feed?.awaitUntil ?? 0))) return false;
  if (context.unreachable) return false;
  const expectsMode = !!search?.expectsMode();
  return state.isOffline(now) ? view.missing && expectsMode : expectsMode || !heard.forcing(now);
}

/** Returns the pause of `knownPause`, or "backoff" if only a call can end the rejections. */
function pauseOf({ state, context }: Gate, now: number): Pause {
  const pause = knownPause(state, now);
  if (pause === 0 || state.isOffline(now)) return pause;
  // In two cases, only a call makes the client ask the cluster again: its requests for permits get
  // no answer, or it has no stream. A consumer must then try a call from time to time.
  return now >= state.unansweredAt || !context.settings.stream ? "backoff" : pause;
}

/**
 * Returns the pause by what would decide about the next call. That is the first of these that
 * applies: a heard mode, the offline breaker, a hold, or the view.
 */
function knownPause(state: CircuitState, now: number): Pause {
  const { view } = state;
  const breaker = state.offlineBreaker(now);
  const forcing = state.heard.forcing(now);
  if (forcing) return forcing.admit === "none" ? restUntil(forcing.modeUntil, now) : 0;
  if (breaker) {
    // The setting `onUnreachable` can allow or reject all calls in place of the breaker.
    const choice = state.offlineChoice();
    if (choice === "reject") return OFFLINE_RETRY;
    if (choice === "allow" || breaker.stateAt(now) === "closed") return 0;
    return breaker.state === "open" ? restUntil(breaker.retryAt, now) : "backoff";
  }
  // During a hold, a call waits and is not rejected at once.
  if (state.hold) return 0;
  // `admit` is "none" while the circuit is open, and "ask" while half-open. `isDown` marks a stop.
  if (view.admit === "none") return restUntil(view.modeUntil || view.retryAt, now) || SHORTEST_BACKOFF;
  return view.admit === "ask" || view.shedding?.isDown ? "backoff" : 0;
}

/**
 * The next time at which the pause can change without a message from the cluster. The client or the
 * circuit then goes offline, or the client may repeat a registration that the cluster has refused.
 */
function handoverAt({ state, registration }: Gate, now: number): number {
  const times = [state.feed?.offlineAt ?? Infinity, state.unansweredAt, registration.retryAt];
  return Math.min(...times.filter((at) => at > now));
}

/** The time that is left until `end`, or the longest backoff if there is no end. */
function restUntil(end: number, now: number): number {
  return end === Infinity ? LONGEST_BACKOFF : Math.max(end - now, 0);
}

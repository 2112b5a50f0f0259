/**
 * Tells a consumer of a queue how long to pause before it fetches its next job, so that it does not
 * take jobs whose calls would be rejected. Times are in milliseconds. See "Readiness" in
 * docs/internals/protocol.md.
 */

import { awaited, Signal } from "../base/time.js";
import type { Gate } from "./gate.js";
import type { CircuitState } from "./state.js";

/** The shortest backoff. It is also the pause until the half-open view arrives. */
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

/** Begins the backoff after a rejection, if the circuit is one that admits a few calls. */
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
    await gate.sleep(Math.min(pause, deadline - now, handoverAt(gate, now) - now), signal);
    signal?.throwIfAborted();
    now = context.clock.now();
    pause = readyIn(gate, now);
  }
  return pause === 0;
}

/** Whether the next call would wait for a view. Such a circuit counts as ready. */
function wouldAwaitView({ state, registration, context }: Gate, now: number): boolean {
  const isAwaited = state.view.missing ? registration.isAwaited(now) : now < (state.feed?.awaitUntil ?? 0);
  return isAwaited && !context.unreachable && state.canExpectView(now);
}

/** Returns the pause of `knownPause`, or "backoff" if only a call can end the rejections. */
function pauseOf({ state, context }: Gate, now: number): Pause {
  const pause = knownPause(state, now);
  if (pause === 0 || state.isOffline(now)) return pause;
  // Without answers about permits or without a stream, only a call asks the cluster again.
  return now >= state.unansweredAt || !context.settings.stream ? "backoff" : pause;
}

/** The pause by what would decide about the next call, in the order of `decide`. */
function knownPause(state: CircuitState, now: number): Pause {
  const { view } = state;
  const breaker = state.offlineBreaker(now);
  const forcing = state.lastKnownMode.forcing(now);
  if (forcing) return forcing.admit === "none" ? restUntil(forcing.modeUntil, now) : 0;
  if (breaker) {
    const choice = state.offlineChoice();
    if (choice === "reject") return OFFLINE_RETRY;
    if (choice === "allow" || breaker.stateAt(now) === "closed") return 0;
    return breaker.state === "open" ? restUntil(breaker.retryAt, now) : "backoff";
  }
  // During a hold, a call waits and is not rejected at once.
  if (state.hold) return 0;
  if (view.admit === "none") return restUntil(view.modeUntil || view.retryAt, now) || SHORTEST_BACKOFF;
  return view.admit === "ask" || view.shedding?.isDown ? "backoff" : 0;
}

/** The next time at which the pause can change without a message from the cluster. */
function handoverAt({ state, registration }: Gate, now: number): number {
  const times = [state.feed?.offlineAt ?? Infinity, state.unansweredAt, registration.retryAt];
  return Math.min(...times.filter((at) => at > now));
}

/** The time that is left until `end`, or the longest backoff if there is no end. */
function restUntil(end: number, now: number): number {
  return end === Infinity ? LONGEST_BACKOFF : Math.max(end - now, 0);
}

/**
 * Says when this process should try its next call.
 *
 * A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit to
 * close: only a call shows that the dependency is back, and a fleet that waits makes none. So each
 * pause ends without a call, and the circuit is then *ready*.
 *
 * An open circuit rejects all calls, so its pause is the rest of the open period. If it opened 20 s
 * ago for 60 s, the answer is 40 s.
 *
 * A half-open circuit admits a few calls. So does a *stop*, in which an adaptive circuit lets only
 * a trickle of calls through. The process cannot know which calls pass. So such a circuit is ready
 * until it rejects a call. That rejection begins a pause of 0.5 to 5 s, the *backoff*, which ends
 * early if its cause ends. The backoff delays no admission.
 *
 * Terms:
 *
 * - The *gate* is all that one process knows about one circuit. It admits or rejects its calls.
 * - A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
 *   them.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
 *   enough to open the circuit.
 * - The *offline breaker* is a circuit breaker in this process. It decides while the cluster
 *   cannot, and during a suspension, in which the cluster stops this client alone.
 * - A *mode* is an operator's order, such as `forced_open`. A *heard* mode comes from a node
 *   without a quorum, which is a node that is cut off from the majority.
 *
 * Times are in milliseconds. See "Readiness" in docs/internals/protocol.md.
 */

import { onAbort } from "../base/signals.js";
import { awaited, Signal } from "../base/time.js";
import type { Gate } from "./gate.js";
import type { CircuitState } from "./state.js";

/** The shortest backoff. It is also the pause of a circuit that is open after its open period. */
const SHORTEST_BACKOFF = 500;
/** The longest backoff. It is also the stated pause if the real one has no end. */
const LONGEST_BACKOFF = 5000;
/** The time to retry for a client that is set to reject all calls while it is offline. */
export const OFFLINE_RETRY = 1000;

/** Milliseconds, or "backoff" if the circuit is ready until it rejects a call. */
type Pause = number | "backoff";

/** The whole milliseconds until the circuit is ready, or 0. */
export function readyIn(gate: Gate, now: number): number {
  if (wouldAwaitView(gate, now)) return 0;
  const { state } = gate;
  const pause = pauseOf(gate, now);
  return Math.ceil(pause === "backoff" ? Math.max((state.breaker ?? state).backoffEnd - now, 0) : pause);
}

/** Begins the backoff after a rejection, if the client could not know that it would come. */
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
  // Without a turn of the event loop, a program that waits in a loop would block its process.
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

/** Whether the next call would wait for a view, as in check 2 of `decide.ts`. It requests none. */
function wouldAwaitView({ state, registration, context }: Gate, now: number): boolean {
  const { view, heard, search, feed } = state;
  if (!(view.missing ? registration.isAwaited(now) : now < (feed?.awaitUntil ?? 0))) return false;
  if (context.unreachable) return false;
  const expectsMode = !!search?.expectsMode();
  return state.isOffline(now) ? view.missing && expectsMode : expectsMode || !heard.forcing(now);
}

function pauseOf({ state, context }: Gate, now: number): Pause {
  const pause = knownPause(state, now);
  if (pause === 0 || state.isOffline(now)) return pause;
  // Only a call asks for the next permit, or for the next view of a client without a stream.
  return now >= state.unansweredAt || !context.settings.stream ? "backoff" : pause;
}

/** Makes the checks of `decide.ts`, but admits nothing and counts nothing. */
function knownPause(state: CircuitState, now: number): Pause {
  const { view } = state;
  const breaker = state.offlineBreaker(now);
  const forcing = state.heard.forcing(now);
  if (forcing) return forcing.admit === "none" ? restUntil(forcing.modeUntil, now) : 0;
  if (breaker) {
    const choice = state.offlineChoice();
    if (choice === "reject") return OFFLINE_RETRY;
    if (choice === "allow" || breaker.stateAt(now) === "closed") return 0;
    return breaker.state === "open" ? restUntil(breaker.retryAt, now) : "backoff";
  }
  if (state.hold) return 0;
  if (view.admit === "none") return restUntil(view.modeUntil || view.retryAt, now) || SHORTEST_BACKOFF;
  return view.admit === "ask" || view.shedding?.isDown ? "backoff" : 0;
}

/**
 * The next time at which the answer can change without any news: the client or the circuit goes
 * offline, or a refused registration may be repeated.
 */
function handoverAt({ state, registration }: Gate, now: number): number {
  const times = [state.feed?.offlineAt ?? Infinity, state.unansweredAt, registration.retryAt];
  return Math.min(...times.filter((at) => at > now));
}

function restUntil(end: number, now: number): number {
  return end === Infinity ? LONGEST_BACKOFF : Math.max(end - now, 0);
}

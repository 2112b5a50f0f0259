/** Runs one guarded function: asks for admission, limits its time, and has its end counted. */

import { admit, type Decision } from "../admission/decide.js";
import type { Gate } from "../admission/gate.js";
import { RejectedError } from "../base/errors.js";
import type { Judgement } from "../outcome/response.js";
import { bodyFollowerOf } from "./bodies.js";
import { Finisher, type Rules, tellRejection, type Verdict } from "./finisher.js";
import { iterationFollowerOf } from "./iterators.js";
import { Stream } from "./stream.js";
import type { Running, Timeouts } from "./timeouts.js";

export type Action<Result> = (...args: never[]) => Result | PromiseLike<Result>;

/** What the calls of one circuit or breaker have in common. */
export interface Plan<Result> extends Rules {
  readonly timeouts: Timeouts | undefined;
  /** The action gets a signal before its arguments. A signal costs more than the rest of a call. */
  readonly wantsSignal: boolean;
  /** The call is known to be a stream, so `streamTimeout` also limits the wait for the action. */
  readonly isStream: boolean;
  readonly observer?: Observer<Result>;
  /** An adapter's rule for results. The caller also gets one that is a failure. */
  readonly judge?: (result: Result) => Judgement;
  /** Gives an adapter a function that it runs when a part of the body arrives. */
  readonly onStart?: (onDelivery: () => void) => void;
}

/** The methods of an observer run in the async context of the caller, also after a timeout. */
export interface Observer<Result> {
  onSuccess(result: Result, latency: number): void;
  /**
   * Returns the answer of the call, or throws. `isTimeout` is true for the client's own timeout.
   */
  onError(
    error: unknown,
    verdict: Verdict,
    isTimeout: boolean,
    latency: number,
    args: unknown[],
  ): Result | PromiseLike<Result>;
  onRejection(error: RejectedError, args: unknown[]): Promise<Result>;
}

/** Calls `action` with `context` and `args`. `decision` is set after a wait for the admission. */
export function guard<Result>(
  gate: Gate,
  plan: Plan<Result>,
  action: Action<Result>,
  context: unknown,
  args: unknown[],
  signal: AbortSignal | undefined,
  decision?: Decision,
): Promise<Result> {
  const { timeouts, observer, isOfBreaker } = plan;
  const limit = Math.min(timeouts?.limit ?? Infinity, plan.isStream ? plan.streamTimeout : Infinity);
  const ticket = decision ?? admit(gate, limit, signal, !isOfBreaker);
  if (ticket instanceof Promise)
    return ticket.then((late) => guard(gate, plan, action, context, args, signal, late));
  if (ticket instanceof RejectedError) {
    tellRejection(gate, ticket);
    return observer ? observer.onRejection(ticket, args) : Promise.reject(ticket);
  }
  const finisher = new Finisher(gate, ticket, plan, args, signal);
  const tooLate = !!signal?.aborted;
  const controller = plan.wantsSignal ? new AbortController() : undefined;
  const own =
    controller && (signal && !isOfBreaker ? AbortSignal.any([controller.signal, signal]) : controller.signal);
  const all = own ? [own, ...args] : args;
  const stream = plan.isStream ? new Stream(finisher, controller) : undefined;
  plan.onStart?.(() => stream?.item());
  let running: Running | undefined;
  const outcome = timeouts
    ? new Promise<Result>((resolve, reject) => {
        running = timeouts.add(reject, decision || gate.context.standalone ? undefined : ticket.began);
        invoke(finisher, action, context, all).then(resolve, reject);
      })
    : invoke(finisher, action, context, all);
  return (stream?.limit(outcome) ?? outcome).then(
    (result) => {
      if (running) timeouts?.remove(running);
      // With items, the action has read the stream itself.
      if (typeof result === "object" && result !== null && !ticket.items) {
        const follow = bodyFollowerOf(result) ?? iterationFollowerOf(result, gate);
        if (follow && !plan.judge?.(result)) {
          const latency = gate.context.clock.now() - ticket.began;
          return Promise.resolve(follow(stream ?? new Stream(finisher, controller))).then(() => {
            observer?.onSuccess(result, latency);
            return result;
          });
        }
        gate.context.unseen?.check(result, gate.name);
      }
      if (plan.judge) finisher.endAs(plan.judge(result));
      else finisher.endWithResult(result);
      observer?.onSuccess(result, ticket.endedAt - ticket.began);
      return result;
    },
    (error: unknown) => {
      if (running) timeouts?.remove(running);
      const verdict = finisher.endWithError(error, tooLate);
      const isTimeout = !!error && error === (running?.error ?? stream?.error);
      if (isTimeout) controller?.abort(error);
      if (!observer) throw error;
      return observer.onError(error, verdict, isTimeout, ticket.endedAt - ticket.began, args);
    },
  );
}

function invoke<Result>(
  { gate, ticket }: Finisher,
  action: Action<Result>,
  context: unknown,
  args: unknown[],
): Promise<Result> {
  try {
    return ticket.isMarked
      ? gate.nesting.run(ticket, start, action, context, args)
      : start(action, context, args);
  } catch (error) {
    return Promise.reject(error);
  } finally {
    gate.recorder.excuseBlocking(ticket);
  }
}

/** A thenable, such as a query, begins its work when it is resolved, so that must be marked too. */
function start<Result>(action: Action<Result>, context: unknown, args: unknown[]): Promise<Result> {
  return Promise.resolve(action.apply(context, args as never[]));
}

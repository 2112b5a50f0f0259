/** Runs one guarded function: asks for admission, limits its time, and has its end counted. */

import { admit, type Decision } from "../admission/decide.js";
import type { Gate } from "../admission/gate.js";
import type { Ticket } from "../admission/ticket.js";
import { RejectedError, type TimeoutError } from "../base/errors.js";
import { either } from "../base/signals.js";
import type { Judgement } from "../outcome/response.js";
import { bodyFollowerOf } from "./bodies.js";
import type { Verdict } from "./finisher.js";
import { iterationFollowerOf } from "./iterators.js";
import { Stream, type StreamPlan } from "./stream.js";
import type { Running, Timeouts } from "./timeouts.js";

/** What the calls of one breaker have in common. */
export interface Plan<Result> extends StreamPlan {
  readonly action: (...args: never[]) => Result | PromiseLike<Result>;
  readonly timeouts: Timeouts | undefined;
  /** The action gets a signal before its arguments. A signal costs more than the rest of a call. */
  readonly wantsSignal: boolean;
  /** The call is known to be a stream, so `streamTimeout` also limits the wait for the action. */
  readonly isStream: boolean;
  readonly observer?: Observer<Result>;
  /** An adapter's rule for results. The caller also gets one that is a failure. */
  readonly judge?: ((result: Result) => Judgement) | undefined;
  /** Gives an adapter a function that it runs when a part of the body arrives. */
  readonly onStart?: ((onDelivery: () => void) => void) | undefined;
}

/** The methods of an observer run in the async context of the caller, also after a timeout. */
export interface Observer<Result> {
  onSuccess(result: Result, latency: number): void;
  onTimeout(error: TimeoutError, latency: number, args: unknown[]): void;
  /** `onError` and `onRejection` give the answer of the call. */
  onError(error: unknown, verdict: Verdict, latency: number, args: unknown[]): Promise<Result>;
  onRejection(error: RejectedError, args: unknown[]): Promise<Result>;
}

export function guard<Result>(
  gate: Gate,
  plan: Plan<Result>,
  context: unknown,
  args: unknown[],
  signal: AbortSignal | undefined,
): Promise<Result> {
  const timeout = Math.min(plan.timeouts?.limit ?? Infinity, plan.isStream ? plan.streamTimeout : Infinity);
  const answer = admit(gate, timeout, signal, plan.obeysSignal);
  if (!(answer instanceof Promise)) return obey(gate, answer, plan, context, args, signal);
  return answer.then((decision) => obey(gate, decision, plan, context, args, signal));
}

function obey<Result>(
  gate: Gate,
  ticket: Decision,
  plan: Plan<Result>,
  context: unknown,
  args: unknown[],
  signal: AbortSignal | undefined,
): Promise<Result> {
  const { finisher, timeouts, observer, obeysSignal } = plan;
  if (ticket instanceof RejectedError) {
    finisher.reject(gate, ticket);
    return observer ? observer.onRejection(ticket, args) : Promise.reject(ticket);
  }
  finisher.begin(gate, ticket);
  const tooLate = !!signal?.aborted;
  const controller = plan.wantsSignal ? new AbortController() : undefined;
  const all = controller ? [either(controller.signal, obeysSignal && signal), ...args] : args;
  const stream = plan.isStream ? new Stream(gate, ticket, plan, args, signal, controller) : undefined;
  plan.onStart?.(() => stream?.item());
  let running: Running | undefined;
  const outcome = timeouts
    ? new Promise<Result>((resolve, reject) => {
        running = timeouts.add(reject);
        invoke(gate, ticket, plan, context, all).then(resolve, reject);
      })
    : invoke(gate, ticket, plan, context, all);
  return (stream?.limit(outcome) ?? outcome).then(
    (result) => {
      if (running) timeouts?.remove(running);
      // With items, the action has read the stream itself.
      if (typeof result === "object" && result !== null && !ticket.items) {
        const follow = bodyFollowerOf(result) ?? iterationFollowerOf(result, gate);
        if (follow && !plan.judge?.(result)) {
          const latency = gate.context.clock.now() - ticket.began;
          const followed = follow(stream ?? new Stream(gate, ticket, plan, args, signal, controller));
          return Promise.resolve(followed).then(() => {
            observer?.onSuccess(result, latency);
            return result;
          });
        }
        gate.context.unseen?.check(result, gate.name);
      }
      if (plan.judge) finisher.endAs(gate, ticket, plan.judge(result));
      else finisher.endWithResult(gate, ticket, result);
      observer?.onSuccess(result, ticket.endedAt - ticket.began);
      return result;
    },
    (error: unknown) => {
      if (running) timeouts?.remove(running);
      const verdict = finisher.endWithError(gate, ticket, error, {
        args,
        signal,
        tooLate,
        obeysSignal,
        mistaken: !!plan.isMistake?.(),
      });
      const latency = ticket.endedAt - ticket.began;
      const timeout = running?.error ?? stream?.error;
      if (timeout && error === timeout) {
        controller?.abort(error);
        observer?.onTimeout(timeout, latency, args);
      }
      if (!observer) throw error;
      return observer.onError(error, verdict, latency, args);
    },
  );
}

function invoke<Result>(
  gate: Gate,
  ticket: Ticket,
  { action }: Plan<Result>,
  context: unknown,
  args: unknown[],
): Promise<Result> {
  try {
    if (!ticket.canShare) return Promise.resolve(action.apply(context, args as never[]));
    return gate.nesting.run(ticket, () => Promise.resolve(action.apply(context, args as never[])));
  } catch (error) {
    return Promise.reject(error);
  } finally {
    gate.recorder.excuseBlocking(ticket);
  }
}

/** Runs one guarded function: asks for admission, limits its time, and has its end counted. */

import { admit, type Decision } from "../admission/decide.js";
import type { Gate } from "../admission/gate.js";
import type { Ticket } from "../admission/ticket.js";
import { RejectedError, type TimeoutError } from "../base/errors.js";
import { either } from "../base/signals.js";
import { type Circumstances, isCausedBy } from "../outcome/classifier.js";
import type { Judgement } from "../outcome/response.js";
import type { Finisher, Verdict } from "./finisher.js";
import type { Running, Timeouts } from "./timeouts.js";

/** What the calls of one breaker have in common. */
export interface Plan<Result> {
  readonly finisher: Finisher;
  readonly action: (...args: never[]) => Result | PromiseLike<Result>;
  readonly timeouts: Timeouts | undefined;
  /** The action gets a signal before its arguments. A signal costs more than the rest of a call. */
  readonly wantsSignal: boolean;
  /** The caller's signal is an option of the call. It ends a wait, and aborts the action's one. */
  readonly obeysSignal: boolean;
  readonly observer?: Observer<Result>;
  /** An adapter's rule for results. The caller also gets one that is a failure. */
  readonly judge?: ((result: Result) => Judgement) | undefined;
  /** Gives an adapter a function that it runs when a part of the body arrives. */
  readonly onStart?: ((onDelivery: () => void) => void) | undefined;
  /** Whether the error that ends the call is the caller's own, whatever it looks like. */
  readonly isMistake?: (() => boolean) | undefined;
}

/** The methods of an observer run in the async context of the caller, also after a timeout. */
export interface Observer<Result> {
  onSuccess(result: Result, latency: number): void;
  onTimeout(error: TimeoutError, latency: number, args: unknown[]): void;
  /** `onError` and `onRejection` give the answer of the call. */
  onError(error: unknown, verdict: Verdict, latency: number, args: unknown[]): Promise<Result>;
  onRejection(error: RejectedError, args: unknown[]): Promise<Result>;
}

/** The generators of which a step was seen. Nothing else tells that one has started. */
const started = new WeakSet<AsyncGenerator>();

export function guard<Result>(
  gate: Gate,
  plan: Plan<Result>,
  context: unknown,
  args: unknown[],
  signal: AbortSignal | undefined,
): Promise<Result> {
  const answer = admit(gate, plan.timeouts?.limit ?? Infinity, signal, plan.obeysSignal);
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
    finisher.tell(gate, "rejected", 0);
    return observer ? observer.onRejection(ticket, args) : Promise.reject(ticket);
  }
  plan.onStart?.(() => noteDelivery(gate, ticket));
  const tooLate = !!signal?.aborted;
  const controller = plan.wantsSignal ? new AbortController() : undefined;
  const all = controller ? [either(controller.signal, obeysSignal && signal), ...args] : args;
  let running: Running | undefined;
  const outcome = timeouts
    ? new Promise<Result>((resolve, reject) => {
        running = timeouts.add(reject);
        invoke(gate, ticket, plan, context, all).then(resolve, reject);
      })
    : invoke(gate, ticket, plan, context, all);
  return outcome.then(
    (result) => {
      if (running) timeouts?.remove(running);
      if (typeof result === "object" && result !== null) {
        if (!isAsyncGenerator(result)) gate.context.unseen?.check(result, gate.name);
        else if (!started.has(result)) {
          return follow<Result>(result, gate, ticket, plan, { args, signal, tooLate, obeysSignal });
        }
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
      if (running?.error && error === running.error) {
        controller?.abort(error);
        observer?.onTimeout(running.error, latency, args);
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

/** An item of a stream or a part of a body is an answer. */
function noteDelivery(gate: Gate, ticket: Ticket): void {
  if (!ticket.hasAnswer) gate.state.unanswered.onAnswer(ticket);
}

function isAsyncGenerator(result: object): result is AsyncGenerator {
  try {
    const tag = (result as { [Symbol.toStringTag]?: unknown })[Symbol.toStringTag];
    // The end of a frozen generator would never be seen.
    return tag === "AsyncGenerator" && Object.isExtensible(result);
  } catch {
    // A getter has thrown.
    return false;
  }
}

/** A generator works while its caller iterates, so its call ends with the iteration. */
function follow<Result>(
  generator: Result & AsyncGenerator,
  gate: Gate,
  ticket: Ticket,
  { finisher, observer }: Plan<Result>,
  circumstances: Circumstances,
): Result {
  const step = async (
    advance: () => Promise<IteratorResult<unknown>>,
    thrownIn: unknown[],
  ): Promise<IteratorResult<unknown>> => {
    started.add(generator);
    try {
      const next = await (ticket.canShare ? gate.nesting.run(ticket, advance) : advance());
      if (!next.done) noteDelivery(gate, ticket);
      else if (ticket.running) finisher.end(gate, ticket, "success");
      return next;
    } catch (error) {
      const mistaken = thrownIn.some((given) => isCausedBy(error, given));
      if (ticket.running) finisher.endWithError(gate, ticket, error, { ...circumstances, mistaken });
      throw error;
    }
  };
  for (const name of ["next", "return", "throw"] as const) {
    const method: (value: unknown) => Promise<IteratorResult<unknown>> = generator[name].bind(generator);
    // With `throw`, a consumer such as `Readable.from` hands in an error of its own.
    const value = (given: unknown): unknown => step(() => method(given), name === "throw" ? [given] : []);
    Reflect.defineProperty(generator, name, { value, writable: true, configurable: true });
  }
  observer?.onSuccess(generator, 0);
  return generator;
}

/** A guarded function with the interface of opossum. */

import { captureRejectionSymbol, EventEmitter } from "node:events";

import { noteFallback } from "./admission/probes.js";
import { guard, type Observer, type Plan } from "./api/guard.js";
import { limitOf, timeoutsOf } from "./api/timeouts.js";
import {
  checkNumber,
  messageOf,
  refuseUnknown,
  type RejectedError,
  type State,
  type TimeoutError,
} from "./base/errors.js";
import type { Policy } from "./base/policy.js";
import { signalIn } from "./base/signals.js";
import type { Circuit, CircuitOptions } from "./circuit.js";
import { CIRCUIT_OPTIONS, Client } from "./client.js";

/** The options of a `CircuitBreaker`. Times are in milliseconds. */
export interface BreakerOptions<Args extends unknown[] = unknown[]> extends CircuitOptions<Args> {
  /** All breakers of the fleet with this name and scope share one circuit. */
  name: string;
  /** Default: `Client.shared`. */
  client?: Client | undefined;
  /** A call fails with a `TimeoutError` after this time. `false` or 0: never. Default: 10,000. */
  timeout?: number | false | undefined;
  /** opossum's name for `policy.expiry`. */
  resetTimeout?: number | undefined;
  /** opossum's name for `policy.failureRateThreshold`, from 0 to 100. */
  errorThresholdPercentage?: number | undefined;
  /** opossum's name for `policy.window`. */
  rollingCountTimeout?: number | undefined;
  /** opossum's name for `policy.minimumCalls`. */
  volumeThreshold?: number | undefined;
}

/** The first three events are about the fleet's circuit, the others about this breaker's calls. */
export interface BreakerEvents<Args extends unknown[], Result> {
  open: [];
  halfOpen: [];
  close: [];
  fire: [args: Args];
  /** An error that `errorFilter` accepts is a success too. Then `result` is that error. */
  success: [result: unknown, latency: number];
  failure: [error: unknown, latency: number, args: Args];
  timeout: [error: TimeoutError, latency: number, args: Args];
  reject: [error: RejectedError];
  fallback: [result: Result | PromiseLike<Result>, error: unknown];
}

type Action<Args extends unknown[], Result> = (...args: Args) => Result | PromiseLike<Result>;

/** Only the action decides the arguments. With `NoInfer`, a filter would have to name them all. */
type OfAction<Args> = [Args][Args extends unknown ? 0 : never];

const OPTIONS = [
  ...["name", "client", ...CIRCUIT_OPTIONS],
  ...["resetTimeout", "errorThresholdPercentage", "rollingCountTimeout", "volumeThreshold"],
];
const STATE_EVENTS = { open: "open", half_open: "halfOpen", closed: "close" } as const;

/** Calls an action if a circuit of the fleet admits that. Errors of listeners are logged. */
export class CircuitBreaker<Args extends unknown[] = unknown[], Result = unknown> extends EventEmitter<
  BreakerEvents<Args, Result>
> {
  /** The circuit of this breaker, which has the status and the commands. */
  readonly circuit: Circuit;
  readonly #action: Action<never[], Result>;
  #plan: Plan<Result>;
  #hasListeners = false;
  #fallback: Action<[...Args, unknown], Result> | undefined;

  /** Throws a `ConfigError` for invalid options. */
  constructor(action: Action<Args, Result>, options: BreakerOptions<OfAction<Args>>) {
    super({ captureRejections: true });
    if (typeof action !== "function") throw new TypeError("the action of a breaker must be a function");
    refuseUnknown({ ...options }, OPTIONS, "a breaker");
    const { name, client = Client.shared, timeout = 10_000, streamTimeout = false } = { ...options };
    const timeouts = timeoutsOf(timeout);
    const streamLimit = limitOf("streamTimeout", streamTimeout);
    const { scope, metadata, followDeployment, errorFilter, ignore, reason, classify, dropLimit } = {
      ...options,
    };
    const shared = { scope, metadata, followDeployment, errorFilter, ignore, reason, classify, dropLimit };
    this.circuit = client.circuit(name, { ...shared, policy: policyOf({ ...options }) } as CircuitOptions);
    this.#action = action as unknown as Action<never[], Result>;
    this.#plan = {
      classifier: this.circuit.plan.classifier,
      timeouts,
      streamTimeout: streamLimit,
      isStream: streamLimit < Infinity,
      wantsSignal: false,
      isOfBreaker: true,
      observer: this.#observer(),
    };
    this.#awaitListeners();
  }

  /** A breaker whose action first gets a signal. The timeouts of that one call abort it. */
  static withSignal<Args extends unknown[], Result>(
    action: (signal: AbortSignal, ...args: Args) => Result | PromiseLike<Result>,
    options: BreakerOptions<OfAction<Args>>,
  ): CircuitBreaker<Args, Result> {
    const breaker = new CircuitBreaker(action as unknown as Action<Args, Result>, options);
    breaker.#plan = { ...breaker.#plan, wantsSignal: true };
    return breaker;
  }

  get name(): string {
    return this.circuit.name;
  }

  get closed(): boolean {
    return this.circuit.state === "closed" && !this.circuit.gate.state.stop;
  }

  /** Whether the circuit is open. An adaptive stop counts, unless the breaker is `halfOpen`. */
  get opened(): boolean {
    return this.#state() === "open";
  }

  /**
   * Whether the circuit is half-open. An adaptive stop counts if it would admit the next call, or
   * if no call has come for a while.
   */
  get halfOpen(): boolean {
    return this.#state() === "half_open";
  }

  /**
   * Calls the action. Without a fallback, it rejects with the action's error or one of ours. An
   * argument that is an `AbortSignal`, or has one as `signal`, is taken as the caller's signal.
   */
  fire(...args: Args): Promise<Result> {
    return this.#admit(undefined, args);
  }

  /** Like `fire`, with `context` as `this` of the action. */
  call(context: unknown, ...args: Args): Promise<Result> {
    return this.#admit(context, args);
  }

  /**
   * Sets what answers a call that is rejected, fails or times out. It gets the arguments and then
   * the error. Errors that `errorFilter` accepts, and an `AbortError`, go to the caller.
   */
  fallback(fallback: Action<[...Args, error: unknown], Result> | CircuitBreaker<Args, Result>): this {
    this.#fallback =
      fallback instanceof CircuitBreaker
        ? (...args) => fallback.fire(...(args.slice(0, -1) as Args))
        : fallback;
    return this;
  }

  /** Removes all listeners, so that the client no longer refers to this breaker. */
  shutdown(): void {
    this.removeAllListeners();
  }

  override removeAllListeners(...event: [name?: unknown]): this {
    EventEmitter.prototype.removeAllListeners.apply(this, event as [string]);
    if (event.length === 0) {
      this.circuit.declaration.observers.delete(this.#observe);
      this.#awaitListeners();
    }
    return this;
  }

  /** @internal */
  override [captureRejectionSymbol](...[error]: unknown[]): void {
    this.circuit.client.runtime.context.log.warn("a listener of a breaker failed", messageOf(error));
  }

  #state(): State {
    const { state, gate } = this.circuit;
    const { stop, silentAt } = gate.state;
    if (!stop) return state;
    const now = gate.context.clock.now();
    return now >= silentAt || gate.recorder.load.wouldAdmit(now, stop.share) ? "half_open" : "open";
  }

  /** A breaker with listeners for the state follows the circuit, also without calls. */
  #awaitListeners(): void {
    (this as EventEmitter).on("newListener", (event: unknown) => {
      this.#hasListeners = true;
      if (!Object.values<unknown>(STATE_EVENTS).includes(event)) return;
      this.circuit.gate.declaration.observers.add(this.#observe);
    });
  }

  readonly #observe = (state: State): void => this.#emit(STATE_EVENTS[state]);

  #emit<Event extends keyof BreakerEvents<Args, Result>>(
    event: Event,
    ...details: BreakerEvents<Args, Result>[Event]
  ): void {
    try {
      if (this.#hasListeners) (this as EventEmitter).emit(event, ...details);
    } catch (error) {
      this[captureRejectionSymbol](error);
    }
  }

  #admit(context: unknown, args: Args): Promise<Result> {
    this.#emit("fire", args);
    return guard(this.circuit.gate, this.#plan, this.#action, context, args, signalIn(args));
  }

  #observer(): Observer<Result> {
    return {
      onSuccess: (result, latency) => this.#emit("success", result, latency),
      onError: (error, verdict, isTimeout, latency, args) => {
        if (isTimeout) this.#emit("timeout", error as TimeoutError, latency, args as Args);
        if (verdict === "success") this.#emit("success", error, latency);
        if (verdict === "failure") this.#emit("failure", error, latency, args as Args);
        if (verdict === "success" || verdict === "aborted") throw error;
        return this.#recover(error, args as Args);
      },
      onRejection: (error, args) => {
        this.#emit("reject", error);
        if (!this.#fallback) return Promise.reject(error);
        return noteFallback(
          error,
          Promise.try(() => this.#recover(error, args as Args)),
        );
      },
    };
  }

  #recover(error: unknown, args: Args): Result | PromiseLike<Result> {
    const fallback = this.#fallback;
    if (!fallback) throw error;
    const result = fallback(...args, error);
    this.#emit("fallback", result, error);
    return result;
  }
}

/** `options.policy`, over the options of opossum. Undefined if there are neither. */
function policyOf(options: Omit<BreakerOptions, "errorFilter" | "ignore">): Policy | undefined {
  const { errorThresholdPercentage: percentage, volumeThreshold: volume } = options;
  const policy: Policy = {
    expiry: options.resetTimeout,
    window: options.rollingCountTimeout,
    minimumCalls: volume === 0 ? 1 : volume,
  };
  if (percentage !== undefined) {
    // In opossum, only the rate opens the circuit.
    policy.maxAttempts = "off";
    policy.failureRateThreshold =
      Math.max(checkNumber("errorThresholdPercentage", percentage, 0, 100), 0.1) / 100;
  }
  const isSet = Object.values(policy).some((value) => value !== undefined);
  return isSet ? { ...policy, ...options.policy } : options.policy;
}

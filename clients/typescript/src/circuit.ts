/** A circuit of the fleet: guards single calls, and makes requests about it. */

import { admit } from "./admission/decide.js";
import type { Gate } from "./admission/gate.js";
import { readyIn, waitReady } from "./admission/readiness.js";
import type { Declaration } from "./admission/registration.js";
import { Finisher, tellRejection } from "./api/finisher.js";
import { type Action, guard, type Plan } from "./api/guard.js";
import { limitOf, timeoutsOf } from "./api/timeouts.js";
import {
  checkNumber,
  ClusterError,
  type Condition,
  ConfigError,
  messageOf,
  refuseUnknown,
  RejectedError,
  type State,
} from "./base/errors.js";
import type { FailureOptions } from "./base/hooks.js";
import { encodePolicy, type Policy } from "./base/policy.js";
import { awaited, now, Signal } from "./base/time.js";
import * as wire from "./base/wire.js";
import { Call } from "./call.js";
import type { Client } from "./client.js";
import { Classifier } from "./outcome/classifier.js";
import type { Runtime } from "./session/runtime.js";

export interface CircuitOptions<Args extends unknown[] = []> extends FailureOptions {
  /** Circuits of the same name in different scopes are different circuits. */
  scope?: string | undefined;
  /**
   * If the client's `service` is stated, its newest process also sets this for an existing circuit.
   */
  policy?: Policy | undefined;
  /**
   * `false`: an existing circuit keeps its policy. `true`: it gets this one, even if the service is
   * not stated, or if other services call the circuit too.
   */
  followDeployment?: boolean | undefined;
  metadata?: Readonly<Record<string, string>> | undefined;
  /** A call fails with a `TimeoutError` after so many milliseconds. Default, `false`, 0: never. */
  timeout?: number | false | undefined;
  /**
   * A stream fails with a `TimeoutError` if its reader waits so many milliseconds for the first or
   * the next item. Default, `false`, 0: never.
   */
  streamTimeout?: number | false | undefined;
  /** Errors for which this returns `true` count as successes. The caller still gets them. */
  errorFilter?: ((error: unknown, ...args: Args) => boolean) | undefined;
  /** Errors for which this returns `true` count for no rule. */
  ignore?: ((error: unknown, ...args: Args) => boolean) | undefined;
}

/** A circuit with the totals of the whole fleet. */
export interface Status {
  readonly state: State;
  /** How the circuit is doing. */
  readonly condition?: Condition | undefined;
  /** The condition that events tell. */
  readonly replicatedCondition?: Exclude<Condition, "failing"> | undefined;
  /** Consecutive failures. */
  readonly failureCount: number;
  readonly successes: number;
  readonly failures: number;
  readonly ignored: number;
  readonly rejected: number;
  /** Set while an adaptive circuit admits only a share of the calls, from 0 to 1. */
  readonly shedding?: Shedding | undefined;
  /** Set while the circuit limits the running calls. */
  readonly limit?: Limit | undefined;
  /** All fields of types.proto. */
  readonly data: Readonly<Record<string, unknown>>;
}

export interface Shedding {
  readonly share: number;
  readonly cause?: string;
  readonly reason?: string;
  readonly since?: unknown;
}

export interface Limit {
  /** The running calls of one client, and of the fleet. */
  readonly running: number;
  readonly total: number;
  /** The calls a second of one client. 0: any number. */
  readonly rate: number;
  readonly share: number;
}

export interface CallOptions {
  /** The timeout of this call, which replaces that of the circuit. */
  timeout?: number | false | undefined;
  /** Replaces that of the circuit, and also limits the wait until the action returns its stream. */
  streamTimeout?: number | false | undefined;
  /** The caller's signal. It ends a wait, and tells a cancellation from a timeout. */
  signal?: AbortSignal | null | undefined;
}

export interface WaitOptions {
  /** The longest wait in milliseconds. With 0, there is none. Default: no limit. */
  timeout?: number | undefined;
  /** An abort ends the wait, which then rejects with the signal's reason. */
  signal?: AbortSignal | null | undefined;
}

const CALL_OPTIONS = ["timeout", "streamTimeout", "signal"];

/** A circuit of the fleet. `Client.circuit` creates it. */
export class Circuit {
  readonly name: string;
  readonly scope: string | undefined;
  /** @internal */
  readonly declaration: Declaration;
  /** @internal The plan of a call without options. */
  readonly plan: Omit<Plan<never>, "observer" | "judge">;
  #gate: Gate | undefined;
  readonly client: Client;

  /** @internal */
  constructor(client: Client, declaration: Declaration, options: CircuitOptions) {
    this.client = client;
    this.name = declaration.name.identifier;
    this.scope = declaration.name.scope;
    this.declaration = declaration;
    this.plan = {
      classifier: new Classifier(options, client.runtime.context.settings),
      timeouts: timeoutsOf(options.timeout ?? false),
      streamTimeout: limitOf("streamTimeout", options.streamTimeout ?? false),
      // The circuit's own `streamTimeout` must not cut a blocking call on the same circuit.
      isStream: false,
      isOfBreaker: false,
      wantsSignal: false,
    };
  }

  /** What this process knows, without a request. A stop of an adaptive circuit is `closed`. */
  get state(): State {
    const { gate } = this;
    const time = gate.context.clock.now();
    gate.state.feed?.need(time);
    return gate.state.at(time);
  }

  /**
   * The milliseconds until this process should try its next call, or 0 if it should do so now. It
   * makes no request, and counts as no call. The next call can still be rejected.
   *
   * The time is positive while the circuit is open or forced open, or while this client is
   * suspended. In a half-open circuit, and while an adaptive one has stopped its fleet, it is
   * positive for 0.5 to 5 s after a rejection. Without a stream, that holds for an open circuit,
   * too. A limit or a ramp leaves it at 0. It is 5 s if the pause has no known end.
   */
  readyIn(): number {
    const gate = this.#gateInUse();
    return gate ? readyIn(gate, gate.context.clock.now()) : 0;
  }

  /**
   * Waits until `readyIn` is 0, and says whether it is. That needs no call, so a consumer of a
   * queue can wait here before each message, and its next call can be the probe.
   *
   * The wait keeps the process alive. It also ends after `timeout`, and when the client is closed.
   * Rejects with the reason of `signal`, also if that has aborted before, and with a `ConfigError`
   * for an invalid option.
   */
  async waitReady(options: WaitOptions = {}): Promise<boolean> {
    if (typeof options !== "object")
      throw new ConfigError("waitReady takes options, such as { timeout: 1000 }");
    refuseUnknown({ ...options }, ["timeout", "signal"], "a wait");
    const { timeout = Infinity, signal } = { ...options };
    checkNumber("timeout", timeout, 0, Infinity);
    signal?.throwIfAborted();
    const gate = this.#gateInUse();
    return gate ? waitReady(gate, timeout, signal ?? undefined) : true;
  }

  /**
   * Guards one call. Rejects with its error, with a `TimeoutError`, or, if the call is not made,
   * with a `RejectedError` or the reason of `signal`.
   */
  call<Result>(action: () => Result | PromiseLike<Result>, options?: CallOptions): Promise<Result> {
    return this.run(this.plan, action, options);
  }

  /** Like `call`. The action gets a signal, which the timeout and the caller's signal abort. */
  callWithSignal<Result>(
    action: (signal: AbortSignal) => Result | PromiseLike<Result>,
    options?: CallOptions,
  ): Promise<Result> {
    return this.run({ ...this.plan, wantsSignal: true }, action, options);
  }

  /**
   * Asks for admission, for a call that is no single promise. Rejects with a `RejectedError`, or
   * with the reason of `signal`. The caller must end the call.
   */
  async acquire(options: { signal?: AbortSignal | null | undefined } = {}): Promise<Call> {
    options.signal?.throwIfAborted();
    const { gate } = this;
    const ticket = await admit(gate, Infinity, options.signal ?? undefined, true);
    if (!(ticket instanceof RejectedError)) return new Call(new Finisher(gate, ticket, this.plan));
    tellRejection(gate, ticket);
    throw ticket;
  }

  /**
   * Registers the circuit now, also after somebody has unregistered it. Rejects with a
   * `ClusterError`. If that is `temporary`, the client keeps trying.
   */
  async register(): Promise<void> {
    const { gate } = this;
    const { runtime } = this.client;
    if (gate.view.missing) gate.registration.forgetRemoval();
    const wanted = { name: gate.name, register: gate.registration.message() };
    if (!runtime.context.alone)
      await fetchView(runtime, gate, wanted, now() + runtime.context.settings.timeout);
  }

  /** Reports the outcomes so far, and reads the status. Rejects with a `ClusterError`. */
  async status(): Promise<Status> {
    const { gate } = this;
    const data: wire.Status = gate.context.alone
      ? {
          state: this.state,
          condition: this.state !== "closed" ? "down" : gate.state.failureCount > 0 ? "failing" : "healthy",
          replicated_condition: this.state === "closed" ? "healthy" : "down",
          failure_count: gate.state.failureCount,
          totals: gate.recorder.buffer.counts,
        }
      : await this.#request("");
    const { successes = 0, failures = 0, ignored = 0, rejected = 0 } = data.totals ?? {};
    const failureCount = data.failure_count ?? 0;
    const status = { state: data.state, failureCount, successes, failures, ignored, rejected, data };
    const { condition, replicated_condition: replicatedCondition, shedding, limit } = data;
    return {
      ...status,
      ...(condition && { condition }),
      ...(replicatedCondition && { replicatedCondition }),
      ...(shedding && { shedding }),
      ...(limit && { limit }),
    };
  }

  /**
   * Opens the circuit for the whole fleet, for `expiry` milliseconds or as its policy says. Needs
   * the role `operate`. Rejects with a `ClusterError`.
   */
  async open(options: { reason?: string; expiry?: number | "never" } = {}): Promise<void> {
    const { reason, expiry } = options;
    const policy = encodePolicy({ expiry });
    if (this.gate.context.alone)
      this.gate.state.force("open", reason, expiry === "never" ? Infinity : expiry);
    else await this.#request("/open", { reason, ...policy });
  }

  /** Closes the circuit and clears its failure count. Role and errors are as for `open`. */
  async reset({ reason }: { reason?: string } = {}): Promise<void> {
    if (this.gate.context.alone) this.gate.state.force("closed", reason);
    else await this.#request("/reset", { reason });
  }

  /** @internal */
  get gate(): Gate {
    return this.#gateInUse() ?? (this.#gate = this.client.runtime.addGate(this.declaration));
  }

  /** @internal */
  run<Result>(plan: Plan<Result>, action: Action<Result>, options?: CallOptions): Promise<Result> {
    try {
      // `list.map(circuit.call, circuit)` passes an index.
      if (typeof options === "object") refuseUnknown({ ...options }, CALL_OPTIONS, "a call");
      const { timeout, streamTimeout, signal } = options ?? {};
      if (signal?.aborted) throw signal.reason;
      if (timeout !== undefined) plan = { ...plan, timeouts: timeoutsOf(timeout, false) };
      if (streamTimeout !== undefined)
        plan = { ...plan, streamTimeout: limitOf("streamTimeout", streamTimeout), isStream: !!streamTimeout };
      return guard(this.gate, plan, action, undefined, [], signal ?? undefined);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  #gateInUse(): Gate | undefined {
    const { runtime } = this.client;
    if (this.#gate?.context !== runtime.context || this.#gate.isForgotten)
      this.#gate = runtime.findGate(this.declaration);
    if (this.#gate) this.#gate.usedAt = runtime.added;
    return this.#gate;
  }

  async #request(action: string, command?: object): Promise<wire.Status> {
    const { gate } = this;
    const { runtime } = this.client;
    const deadline = now() + runtime.context.settings.timeout;
    if (gate.view.missing) await fetchView(runtime, gate, gate.wanted(), deadline);
    if (!(await runtime.reporter.flush(deadline - now())) && now() >= deadline) {
      throw new ClusterError("the cluster has not acknowledged the outcomes in time");
    }
    const query = this.scope === undefined ? "" : `?scope=${encodeURIComponent(this.scope)}`;
    const path = `/v1/circuits/${encodeURIComponent(this.name)}${action}${query}`;
    const body = command && { ...command, actor: runtime.context.settings.service };
    const { circuit } = await runtime.cluster.request(
      (connection, left) => connection.request<{ circuit: wire.Status }>(path, body, left),
      deadline,
      !command,
    );
    // The next call must not decide by an older state than the caller has seen.
    const isBehind = (): boolean => (gate.view.generation ?? 0) < (circuit.generation ?? 0);
    while (isBehind() && now() < deadline) {
      await fetchView(runtime, gate, gate.wanted(), deadline);
      if (isBehind()) await awaited(new Signal().wait(10));
    }
    return circuit;
  }
}

async function fetchView(runtime: Runtime, gate: Gate, wanted: wire.Wanted, deadline: number): Promise<void> {
  const { views } = await runtime.cluster.request(
    (connection, left) => runtime.cluster.sync(connection, { circuits: [wanted] }, left),
    deadline,
  );
  const error = views?.[0]?.error;
  if (error)
    throw new ClusterError(`${wire.labelOf(gate.name)}: ${messageOf(error)}`, error.reason ?? "", 400);
}

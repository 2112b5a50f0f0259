/** A circuit of the fleet: guards single calls, and makes requests about it. */

import type { Client } from "./client.js";
import { ClusterError, ConfigError, messageOf, RejectedError, type State } from "./errors.js";
import { describeError, isCancellation } from "./failure.js";
import type { Gate } from "./gate/gate.js";
import type { Declaration } from "./gate/registration.js";
import type { Ticket } from "./gate/ticket.js";
import { encodePolicy, type Policy } from "./policy.js";
import type { Runtime } from "./runtime.js";
import { awaited, now, Signal } from "./time.js";
import * as wire from "./wire.js";

export interface CircuitOptions<Args extends unknown[] = []> {
  /** Circuits of the same name in different scopes are different circuits. */
  scope?: string | undefined;
  /** Applies if the cluster does not have the circuit yet. An existing one keeps its policy. */
  policy?: Policy | undefined;
  metadata?: Readonly<Record<string, string>> | undefined;
  /** Errors for which this returns `true` count as successes. The caller still gets them. */
  errorFilter?: ((error: unknown, ...args: Args) => boolean) | undefined;
  /** Errors for which this returns `true` count for no rule. */
  ignore?: ((error: unknown, ...args: Args) => boolean) | undefined;
}

/** A circuit with the totals of the whole fleet. */
export interface Status {
  readonly state: State;
  /** Consecutive failures. */
  readonly failureCount: number;
  readonly successes: number;
  readonly failures: number;
  readonly ignored: number;
  readonly rejected: number;
  /** All fields of types.proto. */
  readonly data: Readonly<Record<string, unknown>>;
}

export interface FailureDetails {
  /** Precedes the class that the client finds in the error. */
  errorClass?: string | number | undefined;
  /** The milliseconds for which the dependency asks to wait. */
  retryAfter?: number | undefined;
}

type Filter = (error: unknown, ...args: unknown[]) => unknown;

/** See `Client.circuit`. */
export class Circuit {
  readonly name: string;
  readonly scope: string | undefined;
  /** @internal */
  readonly declaration: Declaration;
  readonly #errorFilter: Filter | undefined;
  readonly #ignore: Filter | undefined;
  #gate: Gate | undefined;
  readonly client: Client;

  /** @internal */
  constructor(client: Client, declaration: Declaration, { errorFilter, ignore }: CircuitOptions) {
    if ([errorFilter, ignore].some((filter) => filter !== undefined && typeof filter !== "function")) {
      throw new ConfigError("errorFilter and ignore must be functions");
    }
    this.client = client;
    this.name = declaration.name.identifier;
    this.scope = declaration.name.scope;
    this.declaration = declaration;
    this.#errorFilter = errorFilter;
    this.#ignore = ignore;
  }

  /** What this process knows, without a request. */
  get state(): State {
    const { gate } = this;
    const time = gate.context.clock.now();
    gate.state.feed?.need(time);
    return gate.state.at(time);
  }

  /** Guards one call. Rejects with its error, or with a `RejectedError` if it is not made. */
  async call<Result>(action: () => Result | PromiseLike<Result>): Promise<Result> {
    const { gate } = this;
    const answer = gate.admission.admit();
    const ticket = answer instanceof Promise ? await answer : answer;
    if (ticket instanceof RejectedError) throw ticket;
    try {
      const result = await action();
      gate.recorder.end(ticket, "successes");
      return result;
    } catch (error) {
      this.endWithError(gate, ticket, error, []);
      throw error;
    }
  }

  /**
   * Asks for admission, for a call that is no single promise. Rejects with a `RejectedError`, or
   * with the reason of `signal`. The caller must end the call.
   */
  async acquire(options: { signal?: AbortSignal | null | undefined } = {}): Promise<Call> {
    options.signal?.throwIfAborted();
    const { gate } = this;
    const ticket = await gate.admission.admit(options.signal);
    if (ticket instanceof RejectedError) throw ticket;
    return new Call(this, gate, ticket);
  }

  /**
   * Registers the circuit now, also after somebody has unregistered it. Rejects with a
   * `ClusterError`. If that is `temporary`, the client keeps trying.
   */
  async register(): Promise<void> {
    const { gate } = this;
    const { runtime } = this.client;
    if (gate.view.missing) gate.registration.forgetRemoval();
    const wanted = { name: gate.name, register: this.declaration.registration };
    if (!runtime.context.alone)
      await fetchView(runtime, gate, wanted, now() + runtime.context.settings.timeout);
  }

  /** Reports the outcomes so far, and reads the status. Rejects with a `ClusterError`. */
  async status(): Promise<Status> {
    const { gate } = this;
    const data = gate.context.alone
      ? {
          state: this.state,
          failure_count: gate.state.failureCount,
          totals: gate.recorder.outcomes.old.summary.counts(),
        }
      : await this.#request("");
    const { successes = 0, failures = 0, ignored = 0, rejected = 0 } = data.totals ?? {};
    const failureCount = data.failure_count ?? 0;
    return { state: data.state, failureCount, successes, failures, ignored, rejected, data };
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
    const { runtime } = this.client;
    if (this.#gate?.context !== runtime.context) this.#gate = runtime.gate(this.declaration);
    return this.#gate;
  }

  /** @internal Counts a call that has thrown, and says how. */
  endWithError(gate: Gate, ticket: Ticket, error: unknown, args: unknown[]): Verdict {
    const verdict = this.#judge(error, args);
    if (verdict === "failure") gate.recorder.end(ticket, "failures", describeError(error));
    else gate.recorder.end(ticket, verdict === "success" ? "successes" : "ignored");
    return verdict;
  }

  #judge(error: unknown, args: unknown[]): Verdict {
    try {
      if (isCancellation(error)) return "cancelled";
      if (error instanceof RejectedError || holds(this.#ignore, error, args)) return "ignored";
      if (holds(this.#errorFilter, error, args)) return "success";
    } catch (trouble) {
      this.client.runtime.context.log.warn(
        "an error counts as a failure, as its filter failed",
        messageOf(trouble),
      );
    }
    return "failure";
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

/** @internal */
export type Verdict = "success" | "failure" | "ignored" | "cancelled";

/** An admitted call; see `Circuit.acquire`. Only its first end counts. */
export class Call {
  readonly #circuit: Circuit;
  readonly #gate: Gate;
  #ticket: Ticket | undefined;

  /** @internal */
  constructor(circuit: Circuit, gate: Gate, ticket: Ticket) {
    this.#circuit = circuit;
    this.#gate = gate;
    this.#ticket = ticket;
  }

  succeed(): void {
    const ticket = this.#take();
    if (ticket) this.#gate.recorder.end(ticket, "successes");
  }

  /** Counts a failure. `reason` is a text or an error. */
  fail(reason: unknown, { errorClass, retryAfter }: FailureDetails = {}): void {
    const ticket = this.#take();
    if (ticket)
      this.#gate.recorder.end(ticket, "failures", describeError(reason, errorClass?.toString(), retryAfter));
  }

  /** Counts the call as one that says nothing about the dependency. */
  ignore(): void {
    const ticket = this.#take();
    if (ticket) this.#gate.recorder.end(ticket, "ignored");
  }

  /** @internal Like `fail`, but with the filters of the circuit. */
  endWithError(error: unknown): void {
    const ticket = this.#take();
    if (ticket) this.#circuit.endWithError(this.#gate, ticket, error, []);
  }

  #take(): Ticket | undefined {
    const ticket = this.#ticket;
    this.#ticket = undefined;
    return ticket;
  }
}

function holds(filter: Filter | undefined, error: unknown, args: unknown[]): boolean {
  const answer = filter?.(error, ...args);
  if (!(answer instanceof Promise)) return !!answer;
  // A promise is truthy, so each error would pass.
  answer.catch(() => undefined);
  throw new TypeError("a filter must not be async");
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

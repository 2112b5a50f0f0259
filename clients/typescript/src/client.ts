/** The client: its settings, and the circuits that the program has declared. */

import { Declarations } from "./api/declarations.js";
import { checkNumber, ConfigError, refuseUnknown } from "./base/errors.js";
import { FAILURE_OPTIONS } from "./base/hooks.js";
import { encodePolicy } from "./base/policy.js";
import { type ClientOptions, Settings } from "./base/settings.js";
import type * as wire from "./base/wire.js";
import { Circuit, type CircuitOptions } from "./circuit.js";
import { NO_TEXT } from "./outcome/reason.js";
import { Runtime } from "./session/runtime.js";
import { type CircuitEvent, Subscription } from "./session/subscription.js";
import { checkCredentials } from "./transport/tls.js";

export interface Health {
  /** Whether the circuits in use get updates. */
  readonly connected: boolean;
  /** The number of outcomes that were given up. */
  readonly dropped: number;
  /** Why the latest failed attempt or refused circuit failed, in the words of the node. */
  readonly lastError?: string | undefined;
}

export interface SubscribeOptions {
  /** The circuits whose events are delivered. Default: all. */
  circuits?: readonly Circuit[] | undefined;
  scope?: string | undefined;
  /**
   * The types of events, or `[]` for all. Default: `["state_change"]`.
   * `condition_change` selects the events with which the fleet starts and stops rejecting calls,
   * with any policy. `condition_updated` selects all other changes of the replicated condition.
   * Events are for people and dashboards. A consumer of a queue pauses by `Circuit.waitReady`.
   */
  events?: readonly string[] | undefined;
  /** The cursor of an earlier event. Default: from now on. */
  after?: string | undefined;
}

/** @internal */
export const CIRCUIT_OPTIONS = [
  "scope",
  "policy",
  "followDeployment",
  "metadata",
  "timeout",
  "streamTimeout",
  "errorFilter",
  "ignore",
  ...FAILURE_OPTIONS,
];
const MAX_METADATA_ENTRIES = 32;
const MAX_METADATA_BYTES = 1024;

/** The runtimes that replace the real ones during `isolate`. */
let isolated: Map<Client, Runtime> | undefined;
let shared: Client | undefined;

/** A client for all circuits of a process. It connects at its first use. */
export class Client {
  readonly #runtime: Runtime;
  readonly #declarations = new Declarations();

  /** Throws a `ConfigError` for an invalid setting, or if endpoints are needed and missing. */
  constructor(options: ClientOptions = {}) {
    const settings = new Settings(options, !isolated);
    checkCredentials(settings);
    this.#runtime = new Runtime(settings, false);
  }

  /** The client of all breakers that name none. It has its settings from the environment. */
  static get shared(): Client {
    return (shared ??= new Client());
  }

  /**
   * Declares a circuit. Its first use registers it, unless the cluster has it already. Throws a
   * `ConfigError` for an invalid name or policy, or for too much metadata.
   */
  circuit(name: string, options: CircuitOptions = {}): Circuit {
    refuseUnknown(options, CIRCUIT_OPTIONS, "a circuit");
    const fullName: wire.Name = { identifier: checkName("name", name) };
    if (options.scope !== undefined) fullName.scope = checkName("scope", options.scope);
    const policy = options.policy && encodePolicy(options.policy);
    const metadata = options.metadata && checkMetadata(options.metadata);
    const { followDeployment } = options;
    if (followDeployment !== undefined && typeof followDeployment !== "boolean")
      throw new ConfigError("followDeployment must be true or false");
    const declaration = this.#declarations.of(fullName);
    const { registration } = declaration;
    if (policy) registration.policy = policy;
    if (followDeployment) {
      registration.policy ??= {};
      registration.follow = true;
    } else if (followDeployment === false) declaration.keepsPolicy = true;
    const mayFollow =
      this.#runtime.context.settings.hasService && !registration.follow && !declaration.keepsPolicy;
    registration.follow_by_default = (mayFollow && !!registration.policy) || undefined;
    if (metadata) registration.metadata = metadata;
    if (policy) this.runtime.warnOfIgnored(policy);
    return new Circuit(this, declaration, options);
  }

  /**
   * Calls `callback` for each event, once and in order. A promise that it returns is awaited.
   *
   * Waits for at most `timeout` for the cluster, and keeps trying after that. Rejects with a
   * `ClusterError` if the cluster refuses. A subscription does not keep the process alive.
   */
  async subscribe(
    callback: (event: CircuitEvent) => unknown,
    options: SubscribeOptions = {},
  ): Promise<Subscription> {
    refuseUnknown(options, ["circuits", "scope", "events", "after"], "a subscription");
    const { circuits = [], scope, events = ["state_change"], after } = options;
    const names = circuits.map((circuit) => circuit.declaration.name);
    const filter = { names, scopes: scope === undefined ? [] : [scope], events: [events].flat() };
    const { context, subscriptions } = this.runtime;
    return new Subscription(context, callback, filter, after).start(subscriptions);
  }

  /** What this process knows, without a request. */
  health(): Health {
    const { connected, context } = this.runtime;
    const { dropped, lastError } = context;
    return lastError === undefined ? { connected, dropped } : { connected, dropped, lastError };
  }

  /** Reports all outcomes so far. Says whether the cluster took them within `timeout` ms. */
  flush(timeout?: number): Promise<boolean> {
    return this.runtime.flush(this.#limit(timeout));
  }

  /**
   * Like `flush`, but it gives up when each node has refused another attempt. Then it ends all
   * connections and subscriptions. Later calls are decided locally, and count as `dropped`.
   */
  close(timeout?: number): Promise<boolean> {
    return this.runtime.close(this.#limit(timeout));
  }

  /** @internal */
  get runtime(): Runtime {
    if (!isolated) return this.#runtime;
    const runtime = isolated.get(this) ?? new Runtime(this.#runtime.context.settings, true);
    isolated.set(this, runtime);
    return runtime;
  }

  #limit(timeout = this.#runtime.context.settings.timeout): number {
    return checkNumber("timeout", timeout, 0, Infinity);
  }
}

/**
 * For tests: makes all clients standalone, with closed circuits, until the returned function is
 * called. Clients that are created meanwhile need no endpoints.
 */
export function isolate(): () => void {
  const [previous, runtimes] = [isolated, new Map<Client, Runtime>()];
  isolated = runtimes;
  return () => {
    if (isolated === runtimes) isolated = previous;
    for (const runtime of runtimes.values()) void runtime.close(0);
  };
}

function checkName(part: string, text: unknown): string {
  if (typeof text === "string" && text && text.search(NO_TEXT) < 0 && Buffer.byteLength(text) <= 255) {
    return text;
  }
  throw new ConfigError(
    `the ${part} of a circuit must be a text of 1 to 255 bytes without control characters`,
  );
}

function checkMetadata(metadata: Readonly<Record<string, string>>): Record<string, string> {
  const texts: unknown[] = Object.entries(metadata).flat();
  const fits = (text: unknown): boolean => {
    return typeof text === "string" && Buffer.byteLength(text) <= MAX_METADATA_BYTES;
  };
  if (texts.length <= 2 * MAX_METADATA_ENTRIES && texts.every(fits)) return { ...metadata };
  throw new ConfigError("metadata can have at most 32 entries, each a text of at most 1 KiB");
}

/** Delivers the events of the cluster to a callback, and resumes on any node. */

import { asClusterError, ClusterError, type Condition, messageOf, type State } from "../base/errors.js";
import { awaited, detached, Signal } from "../base/time.js";
import * as wire from "../base/wire.js";
import { Connection } from "../transport/connection.js";
import type { Context } from "./context.js";

export interface CircuitEvent {
  /** A name such as `circuit_opened`. `gap` says that the cluster no longer has some events. */
  readonly type: string;
  /** Repeats a newer `type`, which is `configured` instead below feature level 15. */
  readonly subtype?: string | undefined;
  readonly circuit: string | undefined;
  readonly scope: string | undefined;
  readonly previousState: State | undefined;
  readonly newState: State | undefined;
  /** The condition after `condition_updated`, or after an event that `condition_change` selects. */
  readonly condition?: Condition | undefined;
  readonly reason: string | undefined;
  /** The position of the event, for the option `after` of `subscribe`. */
  readonly cursor: string;
  /** All fields of events.proto. */
  readonly data: Readonly<Record<string, unknown>>;
}

/** @internal Which events are wanted. An empty list chooses all. */
export interface Filter {
  readonly names: readonly wire.Name[];
  readonly scopes: readonly string[];
  readonly events: readonly string[];
}

const SILENCE = 7000;
/** Proxies limit the line of a request. With more names, the client filters the events itself. */
const MAX_NAMES_LENGTH = 4000;
const MAX_LOCAL_EVENTS = 10_000;
const TRANSITIONS = { open: "circuit_opened", half_open: "circuit_half_opened", closed: "circuit_closed" };

/** A running subscription. `Client.subscribe` creates it. */
export class Subscription {
  /** Set if the cluster has ended the subscription for good. */
  error: ClusterError | undefined;
  readonly #context: Context;
  readonly #callback: (event: CircuitEvent) => unknown;
  readonly #filter: Filter;
  /** A client without a cluster has no connection. Its events wait in `#local`. */
  readonly #connection: Connection | undefined;
  readonly #local: wire.Event[] = [];
  readonly #changes = new Signal();
  /** The open subscriptions of the client. */
  #owner: Set<Subscription> | undefined;
  #from: string | undefined;
  #started = false;
  #closed = false;

  /** @internal */
  constructor(context: Context, callback: (event: CircuitEvent) => unknown, filter: Filter, after?: string) {
    this.#context = context;
    this.#callback = callback;
    this.#filter = filter;
    this.#from = after && `after:${after}`;
    this.#connection = context.alone ? undefined : new Connection(context);
  }

  /** Ends the subscription. The callback is not called again. */
  close(): void {
    this.#closed = true;
    this.#owner?.delete(this);
    this.#connection?.close();
    this.#changes.notify();
  }

  /** @internal */
  async start(owner: Set<Subscription>): Promise<this> {
    const context = this.#context;
    this.#owner = owner.add(this);
    void detached(() => this.#run());
    if (this.#connection) await awaited(this.#changes.wait(context.settings.timeout));
    if (this.error) throw this.error;
    if (this.#connection && !this.#started && !this.#closed) {
      context.log.write("warn", "the subscription begins when the cluster answers");
    }
    return this;
  }

  /** @internal Takes a transition of an offline breaker. */
  offer(name: wire.Name, previous: State, state: State, reason: string | undefined): void {
    const { names, scopes, events } = this.#filter;
    const type = TRANSITIONS[state];
    if (names.length > 0 && !names.some((wanted) => wire.keyOf(wanted) === wire.keyOf(name))) return;
    if (scopes.length > 0 && !scopes.includes(name.scope ?? "")) return;
    const condition = state === "closed" ? "healthy" : previous === "closed" ? "down" : undefined;
    const selectors = [type, "state_change", condition && "condition_change"];
    if (events.length > 0 && !events.some((wanted) => selectors.includes(wanted))) return;
    if (this.#local.length > MAX_LOCAL_EVENTS) return;
    const event: wire.Event = { type, name, previous_state: previous, new_state: state, reason };
    if (condition) event.condition = condition;
    this.#local.push(this.#local.length < MAX_LOCAL_EVENTS ? event : { type: "gap" });
    this.#changes.notify();
  }

  async #run(): Promise<void> {
    const connection = this.#connection;
    while (!this.#closed) {
      const event = this.#local.shift();
      if (event) await this.#deliver(event);
      else if (!connection) await this.#changes.wait();
      else await this.#follow(connection).catch((error: unknown) => this.#recover(connection, error));
    }
  }

  async #follow(connection: Connection): Promise<void> {
    const { names, scopes, events } = this.#filter;
    const query = new URLSearchParams();
    const list = JSON.stringify(names);
    const fits = encodeURIComponent(list).length <= MAX_NAMES_LENGTH;
    const keys = new Set(names.map(wire.keyOf));
    if (names.length > 0 && fits) query.append("names", list);
    for (const scope of scopes) query.append("scopes", scope);
    for (const type of events) query.append("events", type);
    if (this.#from) query.append("from", this.#from);
    const path = `/v1/events?${query.toString()}`;
    connection.silence = SILENCE;
    for await (const [cursor, message] of connection.stream<wire.EventMessage>(path)) {
      if (!message.event && !(message.progress ?? message).has_quorum) {
        throw new ClusterError(`${connection.node.endpoint.label}: the node has no quorum`, "NO_LEADER");
      }
      this.#from = `after:${cursor}`;
      this.#started = true;
      this.#changes.notify();
      connection.failures = 0;
      const { event } = message;
      if (event && (fits || (event.name && keys.has(wire.keyOf(event.name)))))
        await this.#deliver(event, cursor);
    }
  }

  async #recover(connection: Connection, thrown: unknown): Promise<void> {
    const error = asClusterError(thrown);
    if (this.#closed) return;
    if (error.reason === "EVENTS_COMPACTED" || error.reason === "CURSOR_FOREIGN") {
      this.#from = "oldest";
      await this.#deliver({ type: "gap", reason: error.message });
    } else if (error.temporary) {
      await connection.failOver(error);
    } else {
      if (this.#started) this.#context.log.write("warn", `a subscription has ended: ${error.message}`);
      this.error = error;
      this.close();
    }
  }

  async #deliver(data: wire.Event, cursor = ""): Promise<void> {
    const {
      type,
      subtype,
      name,
      previous_state: previousState,
      new_state: newState,
      condition,
      reason,
    } = data;
    const names = { circuit: name?.identifier, scope: name?.scope };
    const details = { ...(subtype && { subtype }), ...(condition && { condition }) };
    try {
      await this.#callback({ type, ...names, ...details, previousState, newState, reason, cursor, data });
    } catch (error) {
      this.#context.log.warn("the callback of a subscription failed", messageOf(error));
    }
  }
}

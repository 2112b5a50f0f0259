/** All that a client has behind its circuits: their gates, its tasks, and what the nodes said. */

import { hostname } from "node:os";

import { Connection } from "./connection.js";
import { asClusterError, ClusterError, messageOf, type State } from "./errors.js";
import { type Feed, MAX_CIRCUITS } from "./feed.js";
import { type Declaration, Gate } from "./gate.js";
import type { Log } from "./log.js";
import { Poller } from "./poller.js";
import { randomId, Reporter } from "./reporter.js";
import { Requester } from "./requester.js";
import type { Endpoint, Settings } from "./settings.js";
import type { Subscription } from "./subscription.js";
import { awaited, now as clock, Signal } from "./time.js";
import { Watcher } from "./watcher.js";
import * as wire from "./wire.js";

export const VERSION = "0.8.0";
const ATTEMPT_TIMEOUT = 2000;
/** From this `spread_ms` on, "Fleets of thousands" in docs/protocol.md applies. */
const CROWDED_SPREAD = 100;
const TICK = 500;
/** If a tick is this late, the process has stood still: stopped, frozen or blocked. */
const STANDSTILL = 3000;
const EXIT_TIMEOUT = 1000;
const NO_NODE: Endpoint = { host: "", port: 0, tls: false, label: "no node" };

/** Those that report their last outcomes when the process runs out of work. */
const running = new Set<Runtime>();

export class Runtime {
  readonly log: Log;
  /** The endpoints, shuffled. */
  readonly nodes: readonly [Endpoint, ...Endpoint[]];
  /** Standalone, or closed. */
  alone: boolean;
  readonly gates = new Map<string, Gate>();
  readonly connections = new Set<Connection>();
  readonly subscriptions = new Set<Subscription>();
  readonly reporter: Reporter;
  readonly requester = new Requester(this);
  /** The node to which requests go first. */
  node: Endpoint;
  /** Undefined while there is no stream. */
  streamNode: Endpoint | undefined;
  // What the nodes have said.
  cluster = "";
  pace = 0;
  maxShare = 1;
  /** What each timeout gets in addition. 0 unless the node is crowded. */
  patience = 0;
  /** After the loss of a crowded node, reports that can wait do so until this time. */
  reconnectAt = 0;
  /** When the process last continued after it had stood still. */
  resumedAt = -Infinity;
  private tickedAt = Infinity;
  private ticker: NodeJS.Timeout | undefined;
  private readonly feeds: Feed[] = [];
  private readonly instance = randomId();
  private readonly host = hostname();
  private exitFailed = false;
  private closing: Promise<boolean> | undefined;

  constructor(
    readonly settings: Settings,
    alone: boolean,
  ) {
    const drawn = settings.endpoints.map((node) => ({ node, lot: Math.random() }));
    const [first, ...others] = drawn.sort((a, b) => a.lot - b.lot).map(({ node }) => node);
    this.log = settings.log;
    this.node = first ?? NO_NODE;
    this.nodes = [this.node, ...others];
    this.alone = alone || !first;
    this.reporter = new Reporter(this);
  }

  get attemptTimeout(): number {
    return ATTEMPT_TIMEOUT + this.patience;
  }

  get connected(): boolean {
    return this.feeds.length > 0 && this.feeds.every((feed) => feed.offlineAt === Infinity);
  }

  nodeAfter(node: Endpoint): Endpoint {
    return this.nodes[this.nodes.indexOf(node) + 1] ?? this.nodes[0];
  }

  /** The time. Whatever runs first after a standstill notices that here. */
  time(): number {
    const now = clock();
    if (now > this.tickedAt + TICK + STANDSTILL) this.resume(now);
    return now;
  }

  private resume(now: number): void {
    const since = this.tickedAt;
    this.tickedAt = this.resumedAt = now;
    this.log.write("debug", `the process has stood still for ${Math.round(now - since)} ms`);
    for (const gate of this.gates.values()) gate.onResumed();
    for (const feed of this.feeds) feed.resume(since, now);
  }

  /** The gate of a circuit. From its first use on, the circuit is watched. */
  gate(declaration: Declaration): Gate {
    const key = wire.keyOf(declaration.name);
    let gate = this.gates.get(key);
    if (!gate) {
      gate = new Gate(this, declaration);
      this.gates.set(key, gate);
      if (!this.alone) this.watch(gate);
    }
    return gate;
  }

  private watch(gate: Gate): void {
    const now = this.time();
    let feed = this.feeds.at(-1);
    if (!feed) this.start();
    if (!feed || feed.gates.length === MAX_CIRCUITS) {
      feed = this.settings.stream ? new Watcher(this) : new Poller(this);
      this.feeds.push(feed);
      void this.repeat(feed.step.bind(feed));
    }
    feed.add(gate);
    gate.register(now);
  }

  private start(): void {
    for (const task of [this.reporter, this.requester]) {
      const connection = new Connection(this, this.node);
      void this.repeat(() => task.step(connection));
    }
    this.tickedAt = clock();
    this.ticker = setInterval(() => (this.tickedAt = this.time()), TICK).unref();
    if (running.size === 0) process.on("beforeExit", reportBeforeExit);
    running.add(this);
  }

  /** Runs a task from after the current call until the client is closed. It never rejects. */
  private async repeat(step: () => Promise<void>): Promise<void> {
    await Promise.resolve();
    while (!this.alone) {
      try {
        await step();
      } catch (error) {
        this.log.warn("a task of the client failed, and continues in a second", messageOf(error));
        await new Signal().wait(1000);
      }
    }
  }

  /** Logs a failed attempt, with advice if it is no passing trouble. */
  explain(error: ClusterError): void {
    if (this.alone) return;
    const { code } = Object(error.cause) as { code?: unknown };
    this.log.write("debug", `an attempt failed: ${error.message}`);
    if (error.status === 404 || error.status === 501) {
      this.log.warn("this client needs a cluster at feature level 7", error.message);
    } else if (error.status === 401 || error.status === 403 || /CERT|SIGNATURE|SSL/.test(String(code))) {
      this.log.warn("check the token and the certificates", error.message);
    }
  }

  envelope(timeout: number): object {
    const { instance, host, settings, reporter } = this;
    const version = `node/${VERSION}`;
    return {
      client: { instance, service: settings.service, host, version, dropped_outcomes: reporter.dropped },
      cluster_id: this.cluster,
      timeout_ms: Math.max(Math.floor(timeout * 0.95), 1),
    };
  }

  /** Makes one attempt, and applies the views of its response. */
  async sync(
    connection: Connection,
    request: wire.SyncRequest,
    limit = Infinity,
  ): Promise<wire.SyncResponse> {
    const timeout = Math.min(limit, this.attemptTimeout);
    if (connection.failures === 0) connection.use(this.node);
    const body = { ...this.envelope(timeout), ...request };
    const response = await connection.request<wire.SyncResponse>("/v1/client/sync", body, timeout);
    if (response.warning) this.log.warn("the cluster warns", response.warning);
    if (response.has_quorum) {
      this.apply(response, false);
    } else if (!response.results?.length && !response.permits?.length) {
      throw new ClusterError(`${connection.node.label}: the node has no quorum`, "NO_LEADER");
    }
    connection.failures = 0;
    return response;
  }

  /** Makes attempts for a caller, on one node after the other. Throws a `ClusterError`. */
  async request<T>(
    attempt: (connection: Connection, left: number) => Promise<T>,
    deadline: number,
    repeatable = true,
  ): Promise<T> {
    const connection = new Connection(this, this.node);
    try {
      for (;;) {
        try {
          const left = Math.max(deadline - clock(), 10);
          return await awaited(attempt(connection, repeatable ? Math.min(left, this.attemptTimeout) : left));
        } catch (thrown) {
          const error = asClusterError(thrown);
          if (!error.temporary || (error.maybeApplied && !repeatable)) throw error;
          await awaited(connection.failOver(error, deadline));
          if (clock() >= deadline || this.alone) throw error;
        }
      }
    } finally {
      connection.close();
    }
  }

  apply({ header, pace, views }: wire.SyncResponse, streamed: boolean): void {
    const now = this.time();
    if (this.cluster && this.cluster !== header.cluster_id) {
      this.log.write(
        "warn",
        `the cluster was replaced by ${header.cluster_id}; circuits are registered again`,
      );
      for (const gate of this.gates.values()) gate.onNewCluster();
    }
    this.cluster = header.cluster_id;
    this.maxShare = pace?.max_share ?? 1;
    if (streamed || !this.settings.stream) {
      const spread = pace?.spread_ms ?? 0;
      this.pace = pace?.report_ms ?? 0;
      this.patience = spread >= CROWDED_SPREAD ? 2 * spread : 0;
    }
    for (const view of views ?? []) {
      const gate = this.gates.get(wire.keyOf(view.name));
      gate?.onView(view, streamed);
      if (gate?.view.missing && !gate.seen) gate.register(now);
      if (view.error) this.log.warn(`the cluster refuses ${wire.labelOf(view.name)}`, messageOf(view.error));
    }
  }

  /** Tells the observers, after the gate is done. Without a cluster, this is also an event. */
  announce(gate: Gate, previous: State, state: State, reason: string | undefined): void {
    for (const observer of gate.declaration.observers) queueMicrotask(() => observer(state));
    if (!this.alone) return;
    for (const subscription of this.subscriptions) subscription.offer(gate.name, previous, state, reason);
  }

  /** Node.js emits `beforeExit` again after this, so it must not try for ever. */
  async reportBeforeExit(): Promise<void> {
    if (this.exitFailed || !this.reporter.hasWork || !this.cluster) return;
    if (this.feeds.every((feed) => clock() >= feed.offlineAt)) return;
    this.exitFailed = !(await this.reporter.flush(EXIT_TIMEOUT, false));
  }

  close(timeout: number): Promise<boolean> {
    return (this.closing ??= this.reporter.flush(timeout).finally(() => this.stop()));
  }

  private stop(): void {
    this.alone = true;
    this.tickedAt = Infinity;
    clearInterval(this.ticker);
    running.delete(this);
    if (running.size === 0) process.off("beforeExit", reportBeforeExit);
    for (const part of [...this.subscriptions, ...this.connections]) part.close();
    for (const task of [this.reporter, this.requester, ...this.feeds]) task.stop();
  }
}

function reportBeforeExit(): void {
  for (const runtime of running) void runtime.reportBeforeExit();
}

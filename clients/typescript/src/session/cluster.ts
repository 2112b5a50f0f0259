/** Makes requests to the cluster, and hands the views of its answers to the gates. */

import { hostname } from "node:os";

import type { Gate } from "../admission/gate.js";
import { asksToFollow } from "../admission/registration.js";
import { asClusterError, ClusterError, messageOf } from "../base/errors.js";
import { awaited, now as clock } from "../base/time.js";
import * as wire from "../base/wire.js";
import type { Connection } from "../transport/connection.js";
import { Pool } from "../transport/pool.js";
import { type Context, randomId } from "./context.js";

export const VERSION = "0.15.0";
/** From this `spread_ms` on, "Fleets of thousands" in docs/internals/protocol.md applies. */
const BUSY_NODE_SPREAD = 100;

export class Cluster {
  private readonly instance = randomId();
  private readonly host = hostname();
  private readonly pool: Pool;

  constructor(
    readonly context: Context,
    readonly gates: ReadonlyMap<string, Gate>,
  ) {
    this.pool = new Pool(context);
  }

  envelope(timeout: number): object {
    const { instance, host } = this;
    const { settings, dropped } = this.context;
    const version = `node/${VERSION}`;
    return {
      client: {
        instance,
        service: settings.service,
        host,
        pid: process.pid,
        version,
        dropped_outcomes: dropped,
      },
      cluster_id: this.context.cluster,
      timeout_ms: Math.max(Math.floor(timeout * 0.95), 1),
    };
  }

  /** Makes one attempt. It goes to the preferred node, unless the last one has failed. */
  sync(connection: Connection, request: wire.SyncRequest, limit = Infinity): Promise<wire.SyncResponse> {
    if (connection.failures === 0) connection.use(this.context.nodes.preferred);
    return this.syncWith(connection, request, limit);
  }

  /** Makes one attempt on the node of `connection`, and applies the views of its response. */
  async syncWith(
    connection: Connection,
    request: wire.SyncRequest,
    limit = Infinity,
  ): Promise<wire.SyncResponse> {
    const timeout = Math.min(limit, this.context.attemptTimeout);
    const following: wire.Name[] = [];
    for (const { name, register } of request.circuits ?? []) {
      if (!register || !asksToFollow(register)) continue;
      register.process_age_ms = Math.floor(process.uptime() * 1000);
      following.push(name);
    }
    const body = { ...this.envelope(timeout), ...request };
    const response = await connection.request<wire.SyncResponse>("/v1/client/sync", body, timeout);
    if (response.warning) this.context.log.warn("the cluster warns", response.warning);
    const lacks = (answers: unknown[] = [], asked: unknown[] = []): boolean =>
      answers.length !== asked.length;
    if (lacks(response.results, request.items) || lacks(response.permits, request.acquire)) {
      throw new ClusterError(`${connection.node.endpoint.label}: the answer lacks its results`);
    }
    if (response.has_quorum) {
      this.onRegistered(following, response.policy_notes ?? []);
      this.apply(response, false);
    } else {
      connection.node.lacksQuorum = true;
      this.hearModes(response);
      if (!response.results?.length && !response.permits?.length)
        throw new ClusterError(`${connection.node.endpoint.label}: the node has no quorum`, "NO_LEADER");
    }
    connection.failures = 0;
    return response;
  }

  private hearModes({ header, views = [] }: wire.SyncResponse): void {
    if (this.context.cluster && this.context.cluster !== header.cluster_id) return;
    for (const view of views) {
      if (!view.error) this.gates.get(wire.keyOf(view.name))?.onViewWithoutQuorum(view, header.cluster_id);
    }
  }

  private onRegistered(following: wire.Name[], notes: wire.PolicyNote[]): void {
    for (const { name, kind, text } of notes) {
      if (this.gates.get(wire.keyOf(name))?.registration.takeNote(kind))
        this.context.log.write(kind === "newer_process" ? "info" : "warn", text);
    }
    for (const name of following) this.gates.get(wire.keyOf(name))?.registration.onFollowed();
  }

  /** Makes attempts for a caller, on one node after the other. Throws a `ClusterError`. */
  async request<T>(
    attempt: (connection: Connection, left: number) => Promise<T>,
    deadline: number,
    repeatable = true,
  ): Promise<T> {
    const connection = await this.pool.borrow(deadline);
    try {
      for (;;) {
        try {
          const left = Math.max(deadline - clock(), 10);
          return await awaited(
            attempt(connection, repeatable ? Math.min(left, this.context.attemptTimeout) : left),
          );
        } catch (thrown) {
          const error = asClusterError(thrown);
          this.context.lastError = error.message;
          if (!error.temporary || (error.maybeApplied && !repeatable)) throw error;
          await awaited(connection.failOver(error, deadline));
          if (clock() >= deadline || this.context.alone) throw error;
        }
      }
    } finally {
      this.pool.giveBack(connection);
    }
  }

  apply({ header, pace, views }: wire.SyncResponse, streamed: boolean): void {
    const now = this.context.clock.now();
    if (this.context.cluster && this.context.cluster !== header.cluster_id) {
      this.context.log.write(
        "warn",
        `the cluster was replaced by ${header.cluster_id}; circuits are registered again`,
      );
      for (const gate of this.gates.values()) gate.onNewCluster();
    }
    this.context.cluster = header.cluster_id;
    this.context.maxShare = pace?.max_share ?? 1;
    if (streamed || !this.context.settings.stream) {
      const spread = pace?.spread_ms ?? 0;
      this.context.reportInterval = Math.max(this.context.settings.reportInterval, pace?.report_ms ?? 0);
      this.context.extraWait = spread >= BUSY_NODE_SPREAD ? 2 * spread : 0;
    }
    for (const view of views ?? []) {
      const gate = this.gates.get(wire.keyOf(view.name));
      gate?.onView(view, streamed);
      if (gate?.view.missing && !gate.registration.seen) gate.registration.request(now);
      if (view.error) {
        const subject = `the cluster refuses ${wire.labelOf(view.name)}`;
        this.context.lastError = `${subject}: ${messageOf(view.error)}`;
        this.context.log.warn(subject, messageOf(view.error));
      }
    }
  }
}

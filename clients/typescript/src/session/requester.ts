/**
 * Sends the two requests for which calls can be waiting: the registration of a circuit, and the
 * request for a permit to probe. See "Register" and "Probes" in docs/internals/protocol.md.
 */

import type { Gate } from "../admission/gate.js";
import { Ticket } from "../admission/ticket.js";
import { asClusterError } from "../base/errors.js";
import { now, Signal } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { Connection } from "../transport/connection.js";
import type { Cluster } from "./cluster.js";
import { type Context, randomId } from "./context.js";

const PER_REQUEST = 16;
const MIN_PAUSE = 20;

export class Requester {
  private readonly missing = new Set<Gate>();
  private readonly permits = new Map<Gate, string>();
  private readonly work = new Signal();
  private readonly context: Context;

  constructor(private readonly cluster: Cluster) {
    this.context = cluster.context;
  }

  register(gate: Gate): void {
    this.missing.add(gate);
    this.work.notify();
  }

  acquire(gate: Gate): void {
    if (!this.permits.has(gate)) this.permits.set(gate, randomId());
    this.work.notify();
  }

  wake(): void {
    this.work.notify();
  }

  async step(connection: Connection): Promise<void> {
    if (this.permits.size + this.missing.size === 0) await this.work.wait();
    if (this.permits.size > 0) await this.askForPermits(connection, [...this.permits].slice(0, PER_REQUEST));
    if (this.missing.size > 0) await this.askForViews(connection, [...this.missing].slice(0, PER_REQUEST));
  }

  private async askForViews(connection: Connection, gates: Gate[]): Promise<void> {
    try {
      await this.cluster.sync(connection, { circuits: gates.map((gate) => gate.wanted()) });
    } catch (thrown) {
      const error = asClusterError(thrown);
      if (error.temporary) return connection.failOver(error);
      this.context.lastError = error.message;
      this.context.log.warn("cannot register circuits", error.message);
    }
    for (const gate of gates) {
      this.missing.delete(gate);
      if (gate.view.missing) gate.onRefused();
    }
  }

  private async askForPermits(connection: Connection, permits: [Gate, string][]): Promise<void> {
    const { context } = this;
    const request = {
      circuits: permits.map(([gate]) => gate.wanted()),
      acquire: permits.map(([gate, permit]) => ({ name: gate.name, permit_id: permit })),
    };
    const askedAt = now();
    const deadline = askedAt + context.settings.acquireTimeout;
    let results: wire.Permit[] | undefined;
    let unsure = false;
    while (!results && !context.alone && now() < deadline) {
      try {
        results = (await this.cluster.sync(connection, request, deadline - now())).permits ?? [];
      } catch (thrown) {
        const error = asClusterError(thrown);
        unsure ||= error.maybeApplied;
        await connection.failOver(error, deadline);
      }
    }
    // A busy node can need longer than this short time, so it has not failed.
    if (context.extraWait > 0) connection.failures = 0;
    permits.forEach(([gate, permit], index) => {
      this.permits.delete(gate);
      this.answer(gate, permit, results?.[index] ?? {}, unsure, askedAt);
    });
  }

  private answer(gate: Gate, permit: string, result: wire.Permit, unsure: boolean, askedAt: number): void {
    const { answer } = result;
    if (answer?.admitted) {
      return gate.onPermit(new Ticket(answer.generation, this.context.cluster, now(), answer.permit_id));
    }
    if (!answer) {
      if (unsure || result.error?.reason === "OUTCOME_UNKNOWN") {
        gate.recorder.end(new Ticket(undefined, "", now(), permit), "ignored");
      }
      return gate.onNoAnswer(askedAt, MIN_PAUSE);
    }
    const pause = answer.generation === gate.view.generation ? result.pause_ms : 0;
    gate.onPermit(undefined, Math.max(MIN_PAUSE, pause ?? 0));
  }
}

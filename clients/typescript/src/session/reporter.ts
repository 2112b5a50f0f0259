/** Reports outcomes exactly once: "Report" in docs/internals/protocol.md. */

import type { Gate } from "../admission/gate.js";
import { KINDS, type Taken, totalOf } from "../admission/recorder/outcomes.js";
import type { Urgency } from "../admission/recorder/report-buffer.js";
import { asClusterError, messageOf } from "../base/errors.js";
import { awaited, between, now as clock, Signal } from "../base/time.js";
import * as wire from "../base/wire.js";
import type { Connection } from "../transport/connection.js";
import type { Cluster } from "./cluster.js";
import { type Context, randomId } from "./context.js";

const BURST = 8;
const GAP = 15;
const RETRY_LIMIT = 8 * 60_000;
// These limits leave room for all items of one more circuit in a request.
const BATCH_ITEMS = 800;
const BATCH_BYTES = 150_000;

type Batch = Map<Gate, Taken[]>;

export class Reporter {
  private sequence = 1;
  /** The gates that wait for a report, each with whether that report is a regular one. */
  private due = new Map<Gate, boolean>();
  /** The gates with calls or outcomes, also forgotten ones. An idle circuit costs no work. */
  private readonly active = new Set<Gate>();
  private canWait = true;
  private regularAt: number;
  private earlyAt = 0;
  private flushes = 0;
  private flushed = 0;
  /** The items of the batch in flight. */
  private sending: wire.Item[] = [];
  private readonly work = new Signal();
  private readonly progress = new Signal();
  private readonly context: Context;

  constructor(private readonly cluster: Cluster) {
    this.context = cluster.context;
    this.regularAt = clock() + Math.random() * this.context.settings.reportInterval;
  }

  get hasWork(): boolean {
    return this.sending.length > 0 || this.active.values().some(({ recorder }) => !recorder.buffer.isEmpty);
  }

  flushEarly(gate: Gate, { canWait = false, regular = false }: Urgency = {}): void {
    if (this.due.size === 0 || (this.canWait && !canWait)) this.work.notify();
    this.due.set(gate, regular || !!this.due.get(gate));
    this.canWait &&= canWait;
  }

  /** Includes the gate in the regular reports, and makes the next one as early as its view says. */
  activate(gate: Gate): void {
    const limit = wire.limit(gate.state.report.every_ms);
    gate.recorder.isActive = true;
    this.active.add(gate);
    if (clock() + limit >= this.regularAt) return;
    this.regularAt = clock() + Math.random() * limit;
    this.work.notify();
  }

  /**
   * Whether the cluster took all outcomes in time. Without `waitsIfUnreachable`, the flush gives up
   * when each node has refused another attempt.
   */
  async flush(timeout: number, waitsIfUnreachable = true): Promise<boolean> {
    const { context } = this;
    const { dropped } = context;
    if (context.alone || this.cluster.gates.size === 0) return true;
    const began = clock();
    const deadline = began + timeout;
    const wanted = ++this.flushes;
    this.work.notify();
    while (this.flushed < wanted && clock() < deadline && !this.context.alone) {
      if (!waitsIfUnreachable && this.hasWork && context.nodes.allFailedSince(began)) break;
      await awaited(this.progress.wait(deadline - clock()));
    }
    return this.flushed >= wanted && dropped === this.context.dropped;
  }

  /** Drops all outcomes that wait, and logs their number. */
  giveUp(cause: string): void {
    const { context } = this;
    let count = countOf(this.sending);
    this.sending = [];
    for (const { name, recorder } of this.active) {
      while (!recorder.buffer.isEmpty) count += countOf(recorder.take(name, true).map(({ item }) => item));
    }
    if (count === 0) return;
    context.dropped += count;
    context.log.write("warn", `${count} outcomes are dropped: ${cause}`);
  }

  /** Lets the task and each `flush` notice that the nodes are unreachable, or the client closed. */
  wake(): void {
    this.work.notify();
    this.progress.notify();
  }

  async step(connection: Connection): Promise<void> {
    const wait = this.schedule(clock());
    if (wait > 0) return this.work.wait(wait);
    const { due, flushes } = this;
    const canWait = this.canWait && flushes === this.flushed;
    this.due = new Map();
    this.canWait = true;
    while (due.size > 0 && !this.context.alone) {
      const batch = take(due);
      const items = [...batch.values()].flat().map((taken) => taken.item);
      if (items.length === 0) break;
      this.sending = items;
      try {
        await this.deliver(connection, batch, { items, cluster_id: this.context.cluster, can_wait: canWait });
      } catch (error) {
        this.context.explain(asClusterError(error));
        this.context.drop(countOf(this.sending), messageOf(error));
        this.beginSession();
      }
      this.sending = [];
      for (const gate of batch.keys()) gate.onReported();
    }
    this.flushed = flushes;
    this.progress.notify();
  }

  /** Returns the time until there is work, or 0 if `due` is to be sent now. */
  private schedule(now: number): number {
    const flushing = this.flushes > this.flushed;
    if (this.canWait && !flushing && now < this.context.reconnectAt) return this.context.reconnectAt - now;
    if (flushing || now >= this.regularAt) {
      let interval = this.context.reportInterval;
      for (const gate of this.active) {
        const { recorder, state } = gate;
        if (
          this.due.has(gate) ||
          !recorder.buffer.isIdle ||
          (state.unanswered.hasCalls && !gate.isForgotten)
        ) {
          this.due.set(gate, true);
        } else if (recorder.running === 0) {
          recorder.isActive = false;
          this.active.delete(gate);
        }
        interval = Math.min(interval, wire.limit(state.report.every_ms));
      }
      this.regularAt = now + interval * between(0.75, 1);
      return 0;
    }
    if (this.due.size > 0 && now >= this.earlyAt) {
      this.earlyAt = Math.max(this.earlyAt, now - (BURST - 1) * GAP) + GAP;
      return 0;
    }
    return Math.min(this.regularAt, this.due.size > 0 ? this.earlyAt : Infinity) - now;
  }

  private async deliver(connection: Connection, batch: Batch, request: wire.SyncRequest): Promise<void> {
    const { context } = this;
    let giveUpAt = Infinity;
    for (;;) {
      const sentAt = context.clock.now();
      age(batch, sentAt);
      request.circuits = Array.from(batch.keys(), (gate) => gate.wanted());
      request.session = { id: this.context.sessions[0], sequence: this.sequence };
      try {
        const { results } = await this.cluster.sync(connection, request);
        this.sequence++;
        request.items?.forEach((item, index) => {
          const error = results?.[index]?.error;
          if (error) context.drop(countOf([item]), messageOf(error));
        });
        return;
      } catch (thrown) {
        const error = asClusterError(thrown);
        if (error.maybeApplied) giveUpAt = Math.min(giveUpAt, sentAt + RETRY_LIMIT);
        if (error.reason === "SESSION_EXPIRED" && giveUpAt === Infinity && this.sequence > 1) {
          this.beginSession();
          continue;
        }
        if (!error.temporary || context.alone || clock() >= giveUpAt) throw error;
        await connection.failOver(error);
        if (request.can_wait) await this.awaitReconnection();
      }
    }
  }

  /** After the loss of a busy node, a batch that can wait does so until something cannot. */
  private async awaitReconnection(): Promise<void> {
    const { context } = this;
    while (clock() < context.reconnectAt && this.canWait && this.flushes === this.flushed && !context.alone) {
      await this.work.wait(context.reconnectAt - clock());
    }
  }

  private beginSession(): void {
    this.context.sessions = [randomId(), this.context.sessions[0]];
    this.sequence = 1;
  }
}

function countOf(items: readonly wire.Item[]): number {
  return items.flatMap((item) => KINDS.map((kind) => totalOf(item, kind))).reduce((a, b) => a + b, 0);
}

/** Takes the outcomes of as many circuits from `due` as fit into a request. */
function take(due: Map<Gate, boolean>): Batch {
  const batch: Batch = new Map();
  let [items, bytes] = [0, 0];
  for (const [gate, regular] of due) {
    if (items >= BATCH_ITEMS || bytes >= BATCH_BYTES) break;
    due.delete(gate);
    const taken = gate.recorder.take(gate.name, regular);
    if (taken.length === 0) continue;
    batch.set(gate, taken);
    items += taken.length;
    bytes += Buffer.byteLength(JSON.stringify([taken, gate.wanted()]));
  }
  return batch;
}

/** Gives old items generation 0. That is safe, as a node ignores a repeated batch's content. */
function age(batch: Batch, now: number): void {
  for (const [gate, taken] of batch) {
    for (const { began, item } of taken) {
      if (began < gate.recorder.buffer.oldBefore(now) && !item.permit_id) item.generation = 0;
    }
  }
}

/**
 * While a feed's own node is silent or has no quorum, this search asks the other nodes for the
 * feed's views, so that calls need not wait for that node to time out. See "A silent node" in
 * docs/internals/protocol.md.
 *
 * The requests only read, so even a node without a quorum answers at once, and tells the forced
 * modes that it knows.
 */

import type { Gate } from "../admission/gate.js";
import { asClusterError } from "../base/errors.js";
import { between, now as clock, Signal } from "../base/time.js";
import { Connection } from "../transport/connection.js";
import type { Node } from "../transport/nodes.js";
import type { Cluster } from "./cluster.js";
import type { Context } from "./context.js";

/** A node is silent after this part of a call's wait, within the two limits. */
const SILENT_PART = 1 / 3;
const MIN_SILENCE = 25;
const MAX_SILENCE = 250;
/** Each node is asked about a circuit about once in this time. */
const INTERVAL = 1000;

/** What a node search needs to know about its feed. */
export interface SearchedFeed {
  /** Circuits are only ever appended. */
  readonly gates: readonly Gate[];
  readonly offlineAt: number;
  /** The connection on which the feed itself asks for views. */
  readonly attempt: Connection | undefined;
}

/** The requests to one node, of which one runs at a time. */
interface Inquiry {
  readonly connection: Connection;
  /** When the running request began, or `-Infinity`. */
  since: number;
  repeatAt: number;
  /** For so many of the first circuits, the node has answered or has failed. */
  covered: number;
}

export class NodeSearch {
  private readonly inquiries = new Map<Node, Inquiry>();
  /** Until this time, calls can be waiting for views. */
  private urgentUntil = 0;
  private silence = MAX_SILENCE;
  /** A search has one winner, or slow nodes would take the stream from each other for ever. */
  private hasMoved = false;
  private readonly work = new Signal();
  private readonly context: Context;

  constructor(
    private readonly cluster: Cluster,
    private readonly feed: SearchedFeed,
  ) {
    this.context = cluster.context;
  }

  /** A view is needed within `wait`. */
  speedUp(now: number, wait: number): void {
    if (this.feed.offlineAt === Infinity) return;
    const longest = now < this.urgentUntil ? this.silence : MAX_SILENCE;
    this.silence = Math.max(Math.min(wait * SILENT_PART, longest), MIN_SILENCE);
    this.urgentUntil = now + Math.max(this.context.settings.acquireTimeout, INTERVAL);
    this.work.notify();
  }

  /** Whether a node without a quorum is about to tell the mode of the circuit at this position. */
  expects(position: number): boolean {
    return this.context.nodes.all.some((node) => node.lacksQuorum && position >= this.covered(node));
  }

  /** An attempt of the feed has failed, or the feed has gone offline. */
  wake(): void {
    this.work.notify();
  }

  /** Ends all requests, because the feed has a node or has stopped. */
  rest(): void {
    for (const { connection } of this.inquiries.values()) connection.close();
    this.inquiries.clear();
    this.urgentUntil = 0;
    this.hasMoved = false;
    this.work.notify();
  }

  async step(): Promise<void> {
    const { all } = this.context.nodes;
    const now = clock();
    const isUrgent = now < this.urgentUntil;
    if ((isUrgent || now >= this.feed.offlineAt) && all.some((node) => node.lacksQuorum)) {
      for (const node of all) if (now >= this.dueAt(node)) void this.ask(node);
      return this.work.wait(Math.min(...all.map((node) => this.dueAt(node))) - now);
    }
    if (!isUrgent || this.hasMoved) return this.work.wait();
    if (now < this.silentAt) return this.work.wait(Math.min(this.silentAt - now, MIN_SILENCE));
    // After a blocked event loop, timers run before the input that has arrived meanwhile.
    await new Signal().wait(1);
    if (clock() < this.silentAt || clock() >= this.urgentUntil) return;
    const own = all.findIndex((node) => node === this.feed.attempt?.node);
    const next = [...all.slice(own + 1), ...all.slice(0, own)].find((node) => now >= this.dueAt(node));
    if (next) void this.ask(next);
    else await this.work.wait(this.silence);
  }

  /** When all nodes that are being asked count as silent. */
  private get silentAt(): number {
    // The stream of another feed shows that the node answers.
    if (this.context.nodes.streaming) return Infinity;
    const starts = Array.from(this.inquiries.values(), ({ since }) => since);
    return Math.max(this.feed.attempt?.waitsSince ?? Infinity, ...starts) + this.silence;
  }

  private covered(node: Node): number {
    return this.inquiries.get(node)?.covered ?? 0;
  }

  private dueAt(node: Node): number {
    const inquiry = this.inquiries.get(node);
    if (inquiry && inquiry.since > -Infinity) return Infinity;
    return inquiry?.covered === this.feed.gates.length ? inquiry.repeatAt : 0;
  }

  /** Asks one node. The promise never rejects, and `rest` ends the request. */
  private async ask(node: Node): Promise<void> {
    const { context, feed } = this;
    const since = clock();
    const inquiry = this.inquiries.get(node) ?? {
      connection: new Connection(context, node),
      since,
      repeatAt: 0,
      covered: 0,
    };
    const [first, end] = [since < inquiry.repeatAt ? inquiry.covered : 0, feed.gates.length];
    const gates = feed.gates.slice(first);
    const circuits = gates.map(({ name, registration }) => ({ name, seen: registration.seen }));
    this.inquiries.set(node, inquiry);
    inquiry.since = since;
    if (first === 0) inquiry.repeatAt = since + INTERVAL + between(1, 2) * context.extraWait;
    const error = await this.cluster
      .syncWith(inquiry.connection, { circuits })
      .then(() => undefined, asClusterError);
    if (this.inquiries.get(node) !== inquiry) return;
    inquiry.since = -Infinity;
    inquiry.covered = end;
    if (!error) this.onQuorum(node, since);
    else if (error.reason !== "NO_LEADER" || error.status) node.lacksQuorum = false;
    const surveyed = Math.min(...context.nodes.all.map((each) => this.covered(each)));
    gates.forEach(({ state }, index) => {
      if (first + index < surveyed) state.lastKnownMode.obey();
      state.changed();
    });
    this.work.notify();
  }

  /** The first answer wins. Without waiting calls, a stream that is only slow keeps its time. */
  private onQuorum(node: Node, askedAt: number): void {
    if (this.hasMoved || askedAt >= this.urgentUntil) return;
    this.hasMoved = true;
    this.context.moveTo(node, () => true);
  }
}

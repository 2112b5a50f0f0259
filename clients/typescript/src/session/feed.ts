/**
 * A feed keeps the views of a group of circuits current, and decides when they go offline. This
 * base class has what is common to `Watcher`, which uses a stream, and `Poller`, which does not.
 */

import type { Gate } from "../admission/gate.js";
import type { ClusterError } from "../base/errors.js";
import { cancel, later, now, Signal } from "../base/time.js";
import type { Connection } from "../transport/connection.js";
import type { Node } from "../transport/nodes.js";
import type { Cluster } from "./cluster.js";
import type { Context } from "./context.js";
import { NodeSearch } from "./node-search.js";

/** The most circuits in a request. */
export const MAX_CIRCUITS = 1000;

/** Keeps the views of up to `MAX_CIRCUITS` circuits current. */
export abstract class Feed {
  readonly gates: Gate[] = [];
  readonly search: NodeSearch;
  /** The connection on which the feed asks for views that it lacks. */
  abstract readonly attempt: Connection | undefined;
  /** When the circuits begin to decide offline. Infinite while a node answers. */
  offlineAt: number;
  /** Until this time, calls wait for current views. */
  awaitUntil = 0;
  /** Its gates belong to other feeds. */
  isRetired = false;
  protected readonly work = new Signal();
  private warned = false;
  private offlineTimer: NodeJS.Timeout | undefined;
  protected readonly context: Context;

  constructor(
    protected readonly cluster: Cluster,
    /** Called when the feed can have become current or offline. */
    private readonly onChange: () => void,
    /** The circuits come from a feed that is offline from this time on. */
    offlineAt: number,
  ) {
    this.context = cluster.context;
    this.search = new NodeSearch(cluster, this);
    this.offlineAt = Math.min(offlineAt, now() + this.context.settings.unreachableAfter);
    this.awaitOffline();
  }

  /** One round of the feed's task. */
  abstract step(): Promise<void>;

  /** A call needs a view. Returns the time until which it waits for a more current one. */
  abstract need(now: number): number;

  /** The process stood still from `since` until `now`. */
  abstract resume(since: number, now: number): void;

  add(gate: Gate): void {
    const { search } = this;
    const position = this.gates.push(gate) - 1;
    gate.state.feed = this;
    gate.state.search = {
      speedUp: (now, wait) => search.speedUp(now, wait),
      expectsMode: () => search.expects(position),
    };
    search.speedUp(now(), Infinity);
    this.work.notify();
  }

  /** Ends the feed's requests, and returns its gates without a change of their states. */
  retire(): Gate[] {
    const gates = this.gates.splice(0);
    this.isRetired = true;
    cancel(this.offlineTimer);
    this.attempt?.close();
    this.search.rest();
    this.work.notify();
    return gates;
  }

  stop(): void {
    for (const gate of this.gates) gate.state.feed = gate.state.search = undefined;
    this.search.rest();
    this.setOfflineAt(-Infinity);
    this.work.notify();
  }

  /** The views are old through no fault of the cluster, which gets its full time to answer. */
  protected awaitViews(now: number): void {
    const { acquireTimeout, unreachableAfter } = this.context.settings;
    this.awaitUntil = now + acquireTimeout;
    this.setOfflineAt(now + unreachableAfter);
  }

  protected onCurrent(node: Node): void {
    if (this.warned)
      this.context.log.write("info", `the cluster decides again, through ${node.endpoint.label}`);
    this.warned = false;
    this.awaitUntil = 0;
    this.search.rest();
    this.context.moveTo(node, (other) => other.lacksQuorum);
    for (const each of this.context.nodes.all) each.lacksQuorum = false;
    this.setOfflineAt(Infinity);
  }

  /** `since` is when the node was last expected to answer. */
  protected onLost(error: ClusterError, since: number): void {
    const { settings, log, alone, extraWait } = this.context;
    if (alone || this.isRetired) return;
    this.search.wake();
    if (this.offlineAt === Infinity) this.setOfflineAt(since + settings.unreachableAfter + extraWait);
    if (now() >= this.offlineAt && !this.warned) {
      this.warned = true;
      log.write("warn", `deciding without the cluster (${settings.onUnreachable}): ${error.message}`);
    }
  }

  private setOfflineAt(at: number): void {
    if (at === this.offlineAt) return;
    this.offlineAt = at;
    for (const gate of this.gates) {
      gate.streamed &&= at === Infinity;
      gate.state.changed();
    }
    this.awaitOffline();
    this.onChange();
  }

  private awaitOffline(): void {
    cancel(this.offlineTimer);
    const left = this.offlineAt - now();
    if (left <= 0 || left === Infinity) return;
    this.offlineTimer = later(left, () => {
      // After a standstill, this gives the cluster its full time.
      this.context.clock.now();
      this.search.wake();
      this.awaitOffline();
      this.onChange();
    });
  }
}

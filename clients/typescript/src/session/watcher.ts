/** Gets views from a stream: "Watch" in docs/internals/protocol.md. */

import type { Gate } from "../admission/gate.js";
import { asClusterError, ClusterError } from "../base/errors.js";
import { between, now as clock } from "../base/time.js";
import * as wire from "../base/wire.js";
import { Connection } from "../transport/connection.js";
import type { Node } from "../transport/nodes.js";
import { Feed } from "./feed.js";

const NO_QUORUM_LIMIT = 500;
/** A new stream names all circuits again. So a stream lasts at least this long for each of them. */
const TIME_PER_CIRCUIT = 2;

interface Stream {
  readonly connection: Connection;
  readonly circuits: number;
  /** Why the stream has ended. */
  error?: ClusterError;
}

export class Watcher extends Feed {
  /** Chooses the node of the next stream, and makes the pauses. It sends nothing itself. */
  private readonly route = new Connection(this.context);
  private current: Stream | undefined;
  private opening: Stream | undefined;
  private spread = 0;
  private keep = 0;
  /** When the next heartbeat is due. */
  private expectedAt = 0;
  private extendAt = 0;
  private returnAt = Infinity;

  get attempt(): Connection | undefined {
    return this.opening?.connection;
  }

  need(): number {
    return this.awaitUntil;
  }

  resume(since: number, now: number): void {
    if (since < this.offlineAt) this.awaitViews(now);
    // What waits in the sockets of the streams is old, and the node can have given them up.
    for (const stream of [this.current, this.opening]) stream?.connection.close();
    this.current = this.opening = this.context.nodes.streaming = undefined;
    this.work.notify();
  }

  override retire(): Gate[] {
    const gates = super.retire();
    for (const connection of [this.current?.connection, this.route]) connection?.close();
    this.current = this.opening = undefined;
    return gates;
  }

  async step(): Promise<void> {
    const { current, route } = this;
    const home = this.context.nodes.home;
    const now = clock();
    if (current?.error) {
      this.current = undefined;
      await this.leave(current.error, between(0.5, 2) * this.spread);
    } else if (!current) {
      const error = await this.open(route.node);
      if (error) await this.leave(error, 0);
    } else {
      const extendAt = current.circuits < this.gates.length ? this.extendAt : Infinity;
      const returnAt = this.spread > 0 && route.node !== home ? this.returnAt : Infinity;
      if (now < Math.min(extendAt, returnAt)) return this.work.wait(Math.min(extendAt, returnAt) - now);
      // The current stream stays until the new one works.
      this.returnAt = now + between(5000, 30_000);
      this.extendAt = now + between(500, 1000);
      await this.open(now >= returnAt ? home : route.node);
    }
  }

  private async leave(error: ClusterError, delay: number): Promise<void> {
    const { context } = this;
    this.onLost(error, Math.min(clock(), this.expectedAt));
    context.nodes.streaming = undefined;
    if (context.extraWait > 0) context.reconnectAt = clock() + delay;
    await this.route.pause(delay);
    await this.route.failOver(error);
  }

  /** Ends when a new stream has sent all views and is the current one, or else with its error. */
  private async open(node: Node): Promise<ClusterError | undefined> {
    const stream: Stream = { connection: new Connection(this.context, node), circuits: this.gates.length };
    this.opening = stream;
    await new Promise<void>((resolve) => {
      this.follow(stream, resolve).catch((error: unknown) => {
        stream.error = asClusterError(error);
        stream.connection.close();
        this.work.notify();
        resolve();
      });
    });
    // `resume` has closed the stream, which says nothing against the node.
    if (this.opening !== stream) return undefined;
    this.opening = undefined;
    if (stream.error || this.context.alone) return stream.error;
    this.current?.connection.close();
    this.current = stream;
    this.route.use(node);
    this.context.nodes.streaming = node;
    this.extendAt = clock() + Math.max(stream.circuits * TIME_PER_CIRCUIT, this.keep);
    this.returnAt = clock() + between(5000, 30_000);
    this.onCurrent(node);
    return undefined;
  }

  /** Applies the messages of a stream. It ends only by an error. */
  private async follow(stream: Stream, onComplete: () => void): Promise<void> {
    const { context } = this;
    const { connection } = stream;
    const circuits = this.gates.map(({ name, registration, streamed, tag }) => {
      return { name, seen: registration.seen, tag: streamed ? tag : "" };
    });
    const request = { ...this.cluster.envelope(context.attemptTimeout), circuits };
    let leaveAt = Infinity;
    connection.silence = context.attemptTimeout;
    for await (const [, message] of connection.stream<wire.SyncResponse>("/v1/client/watch", request)) {
      const now = context.clock.now();
      if (stream !== this.current && stream !== this.opening) throw new ClusterError("the stream is old");
      if (!message.has_quorum) {
        leaveAt = Math.min(leaveAt, now + NO_QUORUM_LIMIT + context.extraWait);
        // Only a new stream would send these views again.
        if (now >= leaveAt || stream !== this.current || message.views?.length) {
          connection.node.lacksQuorum = true;
          throw new ClusterError(`${connection.node.endpoint.label}: the node has no quorum`, "NO_LEADER");
        }
        connection.silence = leaveAt - now;
        continue;
      }
      const heartbeat = Math.min(wire.limit(message.pace?.heartbeat_ms ?? 1000), 10_000);
      leaveAt = Infinity;
      this.spread = message.pace?.spread_ms ?? 0;
      this.keep = message.pace?.keep_ms ?? 0;
      this.expectedAt = now + heartbeat;
      connection.silence = 2 * heartbeat + this.spread;
      this.cluster.apply(message, true);
      if (stream === this.current) this.route.failures = 0;
      else if (!message.more) onComplete();
      // With a new `spread`, it can be time to return to the first endpoint.
      if (now >= this.returnAt && this.spread > 0) this.work.notify();
    }
  }
}

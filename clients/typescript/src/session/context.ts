/** What all parts of a client share: its settings, its clock, and what the nodes have said. */

import { randomBytes } from "node:crypto";

import type { GateContext } from "../admission/context.js";
import { RejectionLog } from "../admission/rejection-log.js";
import { Clock } from "../base/clock.js";
import type { ClusterError } from "../base/errors.js";
import type { Log } from "../base/log.js";
import type { Settings } from "../base/settings.js";
import { reasonOf } from "../outcome/reason.js";
import { UnseenWork } from "../outcome/unseen.js";
import type { OpenConnection, TransportContext } from "../transport/context.js";
import { type Node, Nodes } from "../transport/nodes.js";

const ATTEMPT_TIMEOUT = 2000;

/** 16 random bytes, as sessions, permits and instances have them. */
export function randomId(): string {
  return randomBytes(16).toString("hex");
}

export class Context implements GateContext, TransportContext {
  readonly log: Log;
  readonly rejectionLog: RejectionLog;
  readonly unseen: UnseenWork | undefined;
  readonly clock: Clock;
  readonly nodes: Nodes;
  readonly standalone: boolean;
  /** The client is standalone or closed. */
  alone: boolean;
  /** The program has closed the client, which can be a standalone one. */
  hasEnded = false;
  /** The open connections, which end with the client. */
  readonly connections = new Set<OpenConnection>();
  /** The current session, and the previous one. */
  sessions: [string, ...string[]] = [randomId()];
  /** The number of outcomes that were given up. */
  dropped = 0;
  lastError: string | undefined;
  /** When the first request was written. The time before that is the start of the process. */
  startedAt = 0;
  // What the nodes have said.
  cluster = "";
  pace = 0;
  maxShare = 1;
  /** What each timeout gets in addition. 0 unless the node is busy. */
  extraWait = 0;
  /** After the loss of a busy node, reports that can wait do so until this time. */
  reconnectAt = 0;

  constructor(
    readonly settings: Settings,
    alone: boolean,
  ) {
    this.log = settings.log;
    this.rejectionLog = new RejectionLog(this.log);
    this.unseen = settings.warnUnseen ? new UnseenWork(this.log) : undefined;
    this.nodes = new Nodes(settings.endpoints);
    this.standalone = this.alone = alone || this.nodes.count === 0;
    this.clock = new Clock(this.standalone);
  }

  /** The client had a cluster, and reports to it no longer. */
  get closed(): boolean {
    return this.alone && !this.standalone;
  }

  get unreachable(): boolean {
    return this.nodes.unreachable;
  }

  get attemptTimeout(): number {
    return ATTEMPT_TIMEOUT + this.extraWait;
  }

  get reportInterval(): number {
    return Math.max(this.settings.reportInterval, this.pace);
  }

  /** Makes `node` the one in use, also for the requests that wait for a node which `isLost`. */
  moveTo(node: Node, isLost: (other: Node) => boolean): void {
    this.nodes.preferred = node;
    for (const each of this.connections) if (each.node !== node && isLost(each.node)) each.abandon();
  }

  drop(count: number, cause: string): void {
    this.dropped += count;
    if (count > 0) this.log.warn("outcomes are dropped", `${cause} (${count}, ${this.dropped} in all)`);
  }

  redact(text: string): string {
    return reasonOf(text);
  }

  /** Logs a failed attempt, with a hint if the problem will not pass by itself. */
  explain(error: ClusterError): void {
    if (this.alone) return;
    const { code } = Object(error.cause) as { code?: unknown };
    this.lastError = error.message;
    this.log.write("debug", `an attempt failed: ${error.message}`);
    if (error.status === 404 || error.status === 501) {
      this.log.warn("this client needs a cluster at feature level 7", error.message);
    } else if (error.status === 401 || error.status === 403 || /CERT|SIGNATURE|SSL/.test(String(code))) {
      this.log.warn("check the token and the certificates", error.message);
    } else if (!error.temporary) {
      this.log.warn("a node refuses the client", error.message);
    }
  }
}

/** What the gates, the connections and the background tasks of one client share. */

import { randomBytes } from "node:crypto";

import type { GateContext } from "../admission/context.js";
import { RejectionLog } from "../admission/rejection-log.js";
import { BaseContext } from "../base/context.js";
import type { ClusterError } from "../base/errors.js";
import { reasonOf } from "../outcome/reason.js";
import { UnseenWork } from "../outcome/unseen.js";
import type { OpenConnection, TransportContext } from "../transport/context.js";
import { type Node, Nodes } from "../transport/nodes.js";

/** 16 random bytes, as sessions, permits and instances have them. */
export function randomId(): string {
  return randomBytes(16).toString("hex");
}

export class Context extends BaseContext implements GateContext, TransportContext {
  readonly rejectionLog = new RejectionLog(this.log);
  readonly unseen = this.settings.warnUnseen ? new UnseenWork(this.log) : undefined;
  readonly nodes = new Nodes(this.settings.endpoints);
  readonly connections = new Set<OpenConnection>();
  sessions: [string, ...string[]] = [randomId()];
  lastError: string | undefined;
  /** After the loss of a busy node, reports that can wait do so until this time. */
  reconnectAt = 0;

  get unreachable(): boolean {
    return this.nodes.unreachable;
  }

  /** Makes `node` the one in use, also for the requests that wait for a node which `isLost`. */
  moveTo(node: Node, isLost: (other: Node) => boolean): void {
    this.nodes.preferred = node;
    for (const each of this.connections) if (each.node !== node && isLost(each.node)) each.abandon();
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

/** What connections need from their client. */

import type { ClusterError } from "../base/errors.js";
import type { Log } from "../base/log.js";
import type { Settings } from "../base/settings.js";
import type { Node, Nodes } from "./nodes.js";

/** What a client can do with each of its connections. */
export interface OpenConnection {
  readonly node: Node;
  abandon(): void;
  close(): void;
}

/** Times are in milliseconds. */
export interface TransportContext {
  readonly settings: Settings;
  readonly log: Log;
  readonly nodes: Nodes;
  /** A connection is in this set until it is closed. */
  readonly connections: Set<OpenConnection>;
  /** The client is standalone or closed. */
  readonly alone: boolean;
  /** The time limit of one attempt. */
  readonly attemptTimeout: number;
  /** The part of `attemptTimeout` that is due to a busy node. */
  readonly extraWait: number;
  /** When the first request was written, or 0. A connection sets it. */
  startedAt: number;
  /** Logs a failed attempt. */
  explain(error: ClusterError): void;
  /** The first line of a foreign text, without secrets. */
  redact(text: string): string;
}

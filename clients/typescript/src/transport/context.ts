/** What connections need from their client. */

import type { BaseContext } from "../base/context.js";
import type { ClusterError } from "../base/errors.js";
import type { Node, Nodes } from "./nodes.js";

/** What a client can do with each of its connections. */
export interface OpenConnection {
  readonly node: Node;
  abandon(): void;
  close(): void;
}

export interface TransportContext extends BaseContext {
  readonly nodes: Nodes;
  /** A connection is in this set until it is closed. */
  readonly connections: Set<OpenConnection>;
  /** Logs a failed attempt. */
  explain(error: ClusterError): void;
  /** The first line of a foreign text, without secrets. */
  redact(text: string): string;
}

/**
 * What gates need from their client.
 *
 * A *gate* is all that one process knows about one circuit, and admits or rejects its calls. Gates
 * must not import the code that talks to the cluster, so the client implements this interface for
 * them. For example, when no node accepts a connection, the client sets `unreachable`, and no gate
 * lets a call wait for the cluster.
 *
 * Terms:
 *
 * - A *session* is the random id under which a client reports. The cluster tells clients apart by
 *   it.
 * - A *regular* report goes to the cluster about once a second. An *early* one goes at once,
 *   because an outcome can change a decision.
 * - A *sampled* call is one of a random share that the client reports at once. In a large fleet,
 *   only these count for the rule about consecutive failures.
 */

import type { Clock } from "../base/clock.js";
import type { Settings } from "../base/settings.js";
import type { UnseenWork } from "../outcome/unseen.js";
import type { RejectionLog } from "./rejection-log.js";

/** Gates only read these fields. Times are in milliseconds. */
export interface GateContext {
  readonly settings: Settings;
  readonly clock: Clock;
  readonly rejectionLog: RejectionLog;
  /** Warns of successes whose work has failed or goes on. Undefined if that is turned off. */
  readonly unseen: UnseenWork | undefined;
  /** The client has never had a cluster. */
  readonly standalone: boolean;
  /** The client had a cluster, and reports to it no longer. */
  readonly closed: boolean;
  /** The client is standalone or closed. */
  readonly alone: boolean;
  /** The program has closed the client, which can be a standalone one. */
  readonly hasEnded: boolean;
  /** The latest attempt on each node has failed, so that waiting is in vain. */
  readonly unreachable: boolean;
  /** When the client wrote its first request, or 0. */
  readonly startedAt: number;
  /** The id of the cluster that has answered last, or "". */
  readonly cluster: string;
  /** The current session, and the previous one. */
  readonly sessions: readonly string[];
  /** The time between regular reports. */
  readonly reportInterval: number;
  /** The largest share of the calls that may be sampled, from 0 to 1. */
  readonly maxShare: number;
  /** What timeouts toward the cluster get in addition. 0 unless the node has very many clients. */
  readonly extraWait: number;
  /** Counts and logs outcomes that no report will have. */
  drop(count: number, cause: string): void;
}

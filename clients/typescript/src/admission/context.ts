/**
 * What gates need from their client.
 *
 * A *gate* is the object that has all that one process knows about one circuit. It admits or
 * rejects the circuit's calls. Gates must not import the code that talks to the cluster, so the
 * client implements this interface for them. For example, when no node accepts a connection, the
 * client sets `unreachable`. The gates then let no call wait for the cluster.
 *
 * Terms:
 *
 * - A *session* is the random id under which a client reports. The cluster tells clients apart by
 *   it.
 * - A *regular* report sends the waiting outcomes to the cluster, about once a second. An *early*
 *   report goes at once, because an outcome can change a decision.
 * - A call is *sampled* if the client has chosen it at random for a report at once. A large fleet
 *   cannot report every call at once, so the cluster counts its consecutive failures only among the
 *   sampled calls.
 */

import type { Clock } from "../base/clock.js";
import type { Settings } from "../base/settings.js";
import type { UnseenWork } from "../outcome/unseen.js";
import type { RejectionLog } from "./rejection-log.js";

/** Gates only read these fields. Times are in milliseconds. */
export interface GateContext {
  readonly settings: Settings;
  readonly clock: Clock;
  /** Logs when a circuit begins and ceases to reject calls. */
  readonly rejectionLog: RejectionLog;
  /**
   * Warns if a call counts as a success although its result shows a failure, or although its work
   * goes on after the guarded function has returned. Undefined if these warnings are turned off.
   */
  readonly unseen: UnseenWork | undefined;
  /** The client was set up to work without any cluster, as in tests. */
  readonly standalone: boolean;
  /** The client had a cluster, and the program has closed the client. It reports no more. */
  readonly closed: boolean;
  /** The client has no cluster to report to: `standalone` or `closed` is true. */
  readonly alone: boolean;
  /**
   * The program has closed the client. Unlike `closed`, this is also set for a standalone client.
   */
  readonly hasEnded: boolean;
  /** The latest attempt to reach each node has failed, so waiting for an answer is useless. */
  readonly unreachable: boolean;
  /** When the client sent its first request to a node, or 0 before that. */
  readonly startedAt: number;
  /** The id of the cluster that has answered last, or "". */
  readonly cluster: string;
  /**
   * The current session, and the previous one. The cluster can name either of them when it orders
   * this client to stop its calls.
   */
  readonly sessions: readonly string[];
  /** The time between regular reports. */
  readonly reportInterval: number;
  /** The largest fraction of the calls that may be sampled, from 0 to 1. */
  readonly maxShare: number;
  /**
   * This time is added to the timeouts of the client's own requests to the cluster. It is 0 unless
   * the node has very many clients.
   */
  readonly extraWait: number;
  /** Counts and logs outcomes that the client gives up without reporting them. */
  drop(count: number, cause: string): void;
}

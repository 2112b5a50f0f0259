/**
 * What gates need from their client. They must not import the code that talks to the cluster. See
 * "Gates and views" in docs/internals/protocol.md.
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
  /** Warns of results that can hide a failure. Undefined if these warnings are off. */
  readonly unseen: UnseenWork | undefined;
  /** The client was set up to work without any cluster, as in tests. */
  readonly standalone: boolean;
  /** The client had a cluster, and the program has closed the client. It reports no more. */
  readonly closed: boolean;
  /** The client has no cluster to report to: `standalone` or `closed` is true. */
  readonly alone: boolean;
  /** Like `closed`, but also for a standalone client. */
  readonly hasEnded: boolean;
  /** The latest attempt to reach each node has failed, so waiting for an answer is useless. */
  readonly unreachable: boolean;
  /** When the client sent its first request to a node, or 0 before that. */
  readonly startedAt: number;
  /** The id of the cluster that has answered last, or "". */
  readonly cluster: string;
  /** The current session, and the previous one. A suspension can name either. */
  readonly sessions: readonly string[];
  /** The time between regular reports. */
  readonly reportInterval: number;
  /** The largest fraction of the calls that may be sampled, from 0 to 1. */
  readonly maxShare: number;
  /** Lengthens the timeouts for the busy nodes of a large fleet. Otherwise it is 0. */
  readonly extraWait: number;
  /** Counts and logs outcomes that the client gives up without reporting them. */
  drop(count: number, cause: string): void;
}

/** What gates need from their client. */

import type { Clock } from "../base/clock.js";
import type { Settings } from "../base/settings.js";
import type { UnseenWork } from "../outcome/unseen.js";
import type { RejectionLog } from "./rejection-log.js";

/** Gates only read these fields. Times are in milliseconds. */
export interface GateContext {
  readonly settings: Settings;
  readonly clock: Clock;
  readonly rejectionLog: RejectionLog;
  /** Undefined if the program has turned that warning off. */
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
  /** The largest share of the calls that the cluster wants as samples, from 0 to 1. */
  readonly maxShare: number;
  /** What each timeout gets in addition. 0 unless the node is crowded. */
  readonly extraWait: number;
  /** Counts and logs outcomes that no report will have. */
  drop(count: number, cause: string): void;
}

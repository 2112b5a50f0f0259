/**
 * What gates need from their client. They must not import the code that talks to the cluster. See
 * "Gates and views" in docs/internals/protocol.md.
 */

import type { BaseContext } from "../base/context.js";
import type { UnseenWork } from "../outcome/unseen.js";
import type { RejectionLog } from "./rejection-log.js";

export interface GateContext extends Readonly<BaseContext> {
  readonly rejectionLog: RejectionLog;
  /** Warns of results that can hide a failure. Undefined if these warnings are off. */
  readonly unseen: UnseenWork | undefined;
  /** The latest attempt to reach each node has failed, so waiting for an answer is useless. */
  readonly unreachable: boolean;
  /** The current session, and the previous one. A suspension can name either. */
  readonly sessions: readonly string[];
}

/**
 * The values that all layers of one client share. `admission` and `transport` add what only they
 * need, and `session` ties these together. Times are in milliseconds.
 */

import { Clock } from "./clock.js";
import type { Log } from "./log.js";
import type { Settings } from "./settings.js";

const ATTEMPT_TIMEOUT = 2000;

export class BaseContext {
  readonly log: Log;
  readonly clock: Clock;
  /** The client has no cluster to report to, because it is standalone or closed. */
  alone: boolean;
  /** The program has closed the client, which can be a standalone one. */
  hasEnded = false;
  /** The number of outcomes that were given up. */
  dropped = 0;
  /** When the client sent its first request to a node, or 0 before that. */
  startedAt = 0;
  /** The id of the cluster that has answered last, or "". */
  cluster = "";
  /** The time between regular reports, which the node can lengthen. */
  reportInterval: number;
  /** The largest fraction of the calls that may be sampled, from 0 to 1. */
  maxShare = 1;
  /** Lengthens the timeouts for the busy nodes of a large fleet. Otherwise it is 0. */
  extraWait = 0;

  constructor(
    readonly settings: Settings,
    /** The client was set up to work without any cluster, as in tests. */
    readonly standalone: boolean,
  ) {
    this.log = settings.log;
    this.clock = new Clock(standalone);
    this.alone = standalone;
    this.reportInterval = settings.reportInterval;
  }

  /** The client had a cluster, and reports to it no longer. */
  get closed(): boolean {
    return this.alone && !this.standalone;
  }

  /** The time limit of one request to a node. */
  get attemptTimeout(): number {
    return ATTEMPT_TIMEOUT + this.extraWait;
  }

  /** Counts and logs outcomes that the client gives up without reporting them. */
  drop(count: number, cause: string): void {
    this.dropped += count;
    if (count > 0) this.log.warn("outcomes are dropped", `${cause} (${count}, ${this.dropped} in all)`);
  }
}

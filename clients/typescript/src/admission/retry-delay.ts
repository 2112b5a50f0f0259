/**
 * Computes how long a rejected caller should wait once the open period is over, but the circuit has
 * not closed yet. The delay grows while the probe runs, so that the other callers do not use up
 * their attempts in the meantime. Times are in milliseconds. See "Retry delay" in
 * docs/internals/protocol.md.
 */

import { between } from "../base/time.js";

/** The first delay and the longest one, before the random factor. */
const SHORTEST = 500;
const LONGEST = 20_000;
/** The delay starts over if no call is rejected for this long after all callers were due back. */
const GRACE = 1000;

export class RetryDelay {
  /** The time of the first rejection, from which the delay grows. */
  private since = 0;
  /** The latest time at which a rejected call was told to return. */
  private latestReturn = -Infinity;

  /** The time to retry of a call that is rejected now. It is at least `pause`. */
  next(now: number, pause = 0): number {
    if (now > this.latestReturn + GRACE) this.since = now;
    const grown = Math.min(SHORTEST + 2 * (now - this.since), LONGEST) * between(1, 1.5);
    const wait = Math.max(grown, pause);
    this.latestReturn = Math.max(this.latestReturn, now + wait);
    return wait;
  }

  /** Starts over, because the circuit has opened or closed. */
  reset(): void {
    this.latestReturn = -Infinity;
  }
}

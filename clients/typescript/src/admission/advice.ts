/**
 * Computes the time to retry of a call that is rejected after a circuit's open period.
 *
 * A rejection tells its caller when to try again. So all jobs that an open circuit has rejected
 * return when its open period ends. Only one of them can be the *probe*, the call that tests the
 * dependency. If the others were told to return at once, they would use up their attempts while the
 * probe runs.
 *
 * So they get a time that grows, the *advice*. It is 0.5 s plus twice the time since the first such
 * rejection, and at most 20 s. A random factor from 1 to 1.5 then spreads the jobs. For example,
 * the first job is told 0.5 to 0.75 s, and one that is rejected 2 s later is told 4.5 to 6.75 s.
 * The advice delays no admission: a call that returns earlier is decided as usual.
 *
 * Times are in milliseconds. See "Advice after the open period" in docs/internals/protocol.md.
 */

import { between } from "../base/time.js";

/** The first advice and the longest one, before the random factor. */
const SHORTEST = 500;
const LONGEST = 20_000;
/** The advice begins again if no call is rejected for so long after the last advised time. */
const SILENCE = 1000;

export class Advice {
  /** The time of the first rejection, from which the advice grows. */
  private since = 0;
  /** The latest time at which a rejected call was told to return. */
  private advisedUntil = -Infinity;

  /**
   * Returns the time to retry of a call that is rejected now. It is at least `pause`, the time for
   * which the client will not ask the cluster for another probe.
   */
  next(now: number, pause = 0): number {
    if (now > this.advisedUntil + SILENCE) this.since = now;
    const grown = Math.min(SHORTEST + 2 * (now - this.since), LONGEST) * between(1, 1.5);
    const wait = Math.max(grown, pause);
    this.advisedUntil = Math.max(this.advisedUntil, now + wait);
    return wait;
  }

  /** Lets the advice begin again, because the circuit has opened or closed. */
  reset(): void {
    this.advisedUntil = -Infinity;
  }
}

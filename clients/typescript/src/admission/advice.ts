/**
 * Computes the time to retry of a call that is rejected after a circuit's open period.
 *
 * A rejection tells its caller when to try again. So all jobs that an open circuit has rejected
 * return when its open period ends. Only one of them can be the *probe*, the call that tests the
 * dependency. If the others were told to return at once, they would use up their attempts while the
 * probe runs.
 *
 * So each of the other jobs gets a time to retry that grows, the *advice*. The advice is 0.5 s plus
 * twice the time since the first rejection after the open period, and at most 20 s. It is then
 * multiplied by a random factor from 1 to 1.5, so that the jobs do not return together.
 *
 * For example, the first job is told 0.5 s times that factor, so 0.5 to 0.75 s. A job that is
 * rejected 2 s later is told 0.5 + 2 * 2 = 4.5 s times the factor, so 4.5 to 6.75 s.
 *
 * The client does not enforce the advice. A call that returns earlier is decided as usual.
 *
 * Times are in milliseconds. See "Advice after the open period" in docs/internals/protocol.md.
 */

import { between } from "../base/time.js";

/** The first advice and the longest one, before the random factor. */
const SHORTEST = 500;
const LONGEST = 20_000;
/**
 * If no call is rejected for this long after the latest advised time, the next rejection counts as
 * the first one again.
 */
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

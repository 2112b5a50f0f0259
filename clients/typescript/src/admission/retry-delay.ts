/**
 * Computes the time to retry of a call that is rejected after the open period, in milliseconds. See
 * "Advice" in docs/internals/mechanisms.md.
 */

import { between } from "../base/time.js";

/** The first advice and the longest one, before the random factor. */
const SHORTEST = 500;
const LONGEST = 20_000;
/** After this silence beyond the latest advised time, the advice begins again. */
const SILENCE = 1000;

export class Advice {
  /** The time of the first rejection, from which the advice grows. */
  private since = 0;
  /** The latest time at which a rejected call was told to return. */
  private advisedUntil = -Infinity;

  /** The time to retry of a call that is rejected now. It is at least `pause`. */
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

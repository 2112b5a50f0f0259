/** Tells calls when to return: "Advice after the open period" in docs/internals/protocol.md. */

import { between } from "../base/time.js";

const SHORTEST = 500;
const LONGEST = 20_000;
/** The advice begins again if no call is rejected for so long after the last advised time. */
const SILENCE = 1000;

export class Advice {
  private since = 0;
  private advisedUntil = -Infinity;

  /** The time to retry of a call that is rejected now. No permit is requested during `pause`. */
  next(now: number, pause = 0): number {
    if (now > this.advisedUntil + SILENCE) this.since = now;
    const grown = Math.min(SHORTEST + 2 * (now - this.since), LONGEST) * between(1, 1.5);
    const wait = Math.max(grown, pause);
    this.advisedUntil = Math.max(this.advisedUntil, now + wait);
    return wait;
  }

  /** The circuit has opened again, or has closed. */
  reset(): void {
    this.advisedUntil = -Infinity;
  }
}

/**
 * Gives each call that an adaptive circuit rejects its own time to retry.
 *
 * An adaptive circuit protects an overloaded dependency by rejecting a part of the calls, which is
 * called *shedding*. If 100 rejected jobs all got the same time to retry, they would return
 * together, and most would be rejected again.
 *
 * So the client gives the rejected calls times one after the other, as if they stood in a queue.
 * This imagined queue is the *backlog*, and only the time of its end is stored. The cluster
 * supplies three values: a *base time* to retry, the *spacing* between two calls, and the longest
 * backlog.
 *
 * A call is told the length of the backlog plus the base time, and lengthens the backlog by one
 * spacing. For example, the base time is 1 s, the spacing is 50 ms, and 100 calls are rejected
 * together. The first is told 1 s, and the last 99 * 50 ms + 1 s, which is about 6 s. For each
 * call, the base time is also multiplied by a random factor from 0.5 to 1.5.
 *
 * The client does not enforce these times. A call that returns earlier is decided as usual.
 *
 * Times are in milliseconds. See "Shedding" in docs/internals/protocol.md.
 */

import { between } from "../base/time.js";
import type { Shedding } from "./view.js";

export class Backlog {
  /** The end of the backlog. It is in the past while the backlog is empty. */
  private end = -Infinity;

  /**
   * Adds a rejected call, and returns the time after which it should try again. The first parameter
   * has the cluster's three values, of which `retryAfter` is the base time.
   */
  add({ retryAfter, spacing, maxBacklog }: Shedding, now: number): number {
    if (spacing <= 0) return retryAfter;
    const ahead = Math.max(0, this.end - now);
    // Most rejected callers never return. So a backlog that is too long begins again at 0.
    const backlog = ahead > maxBacklog ? 0 : ahead;
    this.end = now + backlog + spacing;
    return backlog + retryAfter * between(0.5, 1.5);
  }
}

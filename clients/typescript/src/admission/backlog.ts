/**
 * Gives each call that an adaptive circuit rejects its own time to retry.
 *
 * An adaptive circuit protects an overloaded dependency by rejecting a part of the calls, which is
 * called *shedding*. If 100 rejected jobs all got the same time to retry, they would return
 * together, and most would be rejected again.
 *
 * So the client gives them times one after the other, as if they stood in a queue. This imagined
 * queue is the *backlog*, and only the time of its end is stored. The cluster supplies three
 * values: a base time to retry, the *spacing* between two calls, and the longest backlog. For
 * example, the base time is 1 s and the spacing is 50 ms. Of 100 calls that are rejected together,
 * the first is told about 1 s, and the last about 6 s. The base time varies at random by up to a
 * half.
 *
 * The time is only advice. A call that returns earlier is decided as usual.
 *
 * Times are in milliseconds. See "Shedding" in docs/internals/protocol.md.
 */

import { between } from "../base/time.js";
import type { Shedding } from "./view.js";

export class Backlog {
  /** When the next rejected call has its turn. */
  private end = -Infinity;

  /** Adds a rejected call, and returns the time after which it should try again. */
  add({ retryAfter, spacing, maxBacklog }: Shedding, now: number): number {
    if (spacing <= 0) return retryAfter;
    const ahead = Math.max(0, this.end - now);
    // Most rejected callers never return. So a backlog that is too long begins again at 0.
    const backlog = ahead > maxBacklog ? 0 : ahead;
    this.end = now + backlog + spacing;
    return backlog + retryAfter * between(0.5, 1.5);
  }
}

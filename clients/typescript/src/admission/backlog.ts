/**
 * Spreads out the retries of the calls that an adaptive circuit sheds. Each rejected call gets the
 * next free slot in an imaginary queue as its retry delay, so that the callers do not all return at
 * once. Times are in milliseconds. See "Shedding" in docs/internals/protocol.md.
 */

import { between } from "../base/time.js";
import type { Shedding } from "./view.js";

export class Backlog {
  /** The end of the backlog. It is in the past while the backlog is empty. */
  private end = -Infinity;

  /** Adds a rejected call, and returns its time to retry. */
  add(shedding: Shedding, now: number): number {
    const { retryAfter, spacing_ms: spacing = 0, max_backlog_ms: maxBacklog = 0 } = shedding;
    if (spacing <= 0) return retryAfter;
    const ahead = Math.max(0, this.end - now);
    // Most rejected callers never return. So a backlog that is too long begins again at 0.
    const backlog = ahead > maxBacklog ? 0 : ahead;
    this.end = now + backlog + spacing;
    return backlog + retryAfter * between(0.5, 1.5);
  }
}

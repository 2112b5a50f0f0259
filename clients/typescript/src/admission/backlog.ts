/** Spreads the times to retry of one circuit: "Shedding" in docs/internals/protocol.md. */

import { between } from "../base/time.js";
import type { Shedding } from "./view.js";

export class Backlog {
  private end = -Infinity;

  /** Adds a rejected call, and returns the time after which it should try again. */
  add({ retryAfter, spacing, maxBacklog }: Shedding, now: number): number {
    if (spacing <= 0) return retryAfter;
    const ahead = Math.max(0, this.end - now);
    const backlog = ahead > maxBacklog ? 0 : ahead;
    this.end = now + backlog + spacing;
    return backlog + retryAfter * between(0.5, 1.5);
  }
}

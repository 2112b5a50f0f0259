/**
 * Tells a caller who has given up on a hanging call from one who has merely left: "Abandoned calls"
 * in docs/internals/protocol.md. Times are in milliseconds.
 */

import type { Clock } from "../base/clock.js";

const SHORTEST_HANG = 250;
/** Equal timeouts can differ by a tenth, and by this time. */
const PATIENCE_MARGIN = 100;
/** The longest success is remembered for one to two of these periods. */
const PERIOD = 600_000;
/** Calls that are cancelled within this time after one that has counted belong to its group. */
const GROUP_TIME = 50;

/** The moments at which a call has handed something to its caller. */
export class Deliveries {
  firstAt: number | undefined;
  lastAt: number | undefined;
  longestGap = 0;
  /** The sum of the process's stalls at `lastAt`. */
  private stalled = 0;

  note(clock: Clock): void {
    const now = clock.now();
    this.stalled = clock.stalls.total;
    this.longestGap = Math.max(this.longestGap, now - (this.lastAt ?? now));
    this.firstAt ??= now;
    this.lastAt = now;
  }

  /**
   * Whether stalls have taken over half of the time since the last delivery. The rule of lost time
   * misses that, because it looks at the whole call.
   */
  wereStalled({ stalls }: Clock, now: number): boolean {
    return this.lastAt !== undefined && stalls.total - this.stalled > (now - this.lastAt) / 2;
  }
}

/** What the rule needs to know about a cancelled call. */
export interface Cancelled {
  readonly began: number;
  /** The call's timeout, or `Infinity`. Only the iteration of a generator can outlast it. */
  readonly timeout: number;
  readonly deliveries: Deliveries | undefined;
}

/** Knows how long the calls of one circuit normally take in this process. */
export class HangRule {
  /** The number of successes so far. */
  successes = 0;
  /** The longest successes of this period and of the previous one. */
  private longest = 0;
  private earlier = 0;
  /** Only a success begins a period, so an outage erases none. */
  private periodUntil = -Infinity;
  private groupUntil = -Infinity;
  /** The longest abandoned call since the last success, or 0, and when it was cancelled. */
  private patience = 0;
  private patienceAt = 0;

  noteSuccess(took: number, now: number): void {
    this.successes++;
    this.patience = 0;
    if (now >= this.periodUntil)
      [this.earlier, this.longest, this.periodUntil] = [this.longest, 0, now + PERIOD];
    if (took > this.longest) this.longest = took;
  }

  /** Whether a call that is cancelled now is a timeout. No call may have succeeded since it began. */
  counts({ began, timeout, deliveries }: Cancelled, now: number): boolean {
    const { firstAt = began, lastAt = began, longestGap = 0 } = deliveries ?? {};
    const normal = this.successes > 0 ? Math.max(this.longest, this.earlier) : timeout / 2;
    const ran = now - lastAt;
    const least = this.successes > 0 ? 0.9 * normal : timeout;
    if (ran <= Math.max(SHORTEST_HANG, least, 2 * (firstAt - began), 2 * longestGap)) return false;
    // A timeout repeats. If callers wait longer and longer, the calls may only be long.
    let isTimeout = began >= this.patienceAt && ran > this.patience / 2;
    if (this.patience === 0 || ran > 1.1 * this.patience + PATIENCE_MARGIN) {
      isTimeout = this.patience === 0 && ran > 2 * normal;
      [this.patience, this.patienceAt] = [ran, now];
    }
    if (!isTimeout || now < this.groupUntil) return false;
    this.groupUntil = now + GROUP_TIME;
    return true;
  }
}

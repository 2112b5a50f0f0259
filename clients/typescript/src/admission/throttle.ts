/**
 * Detects a hanging dependency from cancellations alone. A cancelled call is not a failure, but if
 * all calls are cancelled after the same wait, that wait is probably the callers' timeout. The
 * throttle then admits only occasional calls until one gets an answer. Times are in milliseconds.
 * See "Cancelled calls" in docs/internals/protocol.md.
 */

/** A call that is cancelled within this time has not waited for an answer. */
export const MIN_WAIT = 250;
/** Calls that begin or end within this time count once. Equal waits can also differ by this much. */
const TOGETHER = 50;
/** The cancellations in a row that begin the throttle. */
const EQUAL_WAITS = 5;
/**
 * After so many changes of the wait without an answer, it takes twice as many. Among scattered
 * waits, five equal ones would sooner or later occur by chance.
 */
const SCATTERED_CHANGES = 3;
/** The throttle admits a call at least this often. */
const MAX_INTERVAL = 2000;

/** The cancellations of one circuit since its last answer. */
export class Throttle {
  isOn = false;
  /** When the last call was admitted, while it still runs. */
  admittedAt = -Infinity;
  private count = 0;
  private changes = 0;
  private shortest = Infinity;
  private longest = 0;
  /** When the last call that has counted began, and when it was cancelled. */
  private began = -Infinity;
  private ended = -Infinity;

  /** The time until the next call can pass. */
  wait(now: number): number {
    return Math.max(this.admittedAt + Math.min(this.shortest, MAX_INTERVAL) - now, 0);
  }

  /** Counts a call that is cancelled after at least `MIN_WAIT`. */
  onCancel(began: number, now: number): void {
    const wait = now - began;
    // So a loop that makes one call after another is never rejected.
    if (began >= this.admittedAt) this.admittedAt = -Infinity;
    const shortest = Math.min(this.shortest, wait);
    if (Math.max(this.longest, wait) - shortest > Math.max(TOGETHER, shortest / 10)) this.onOtherEnd();
    [this.shortest, this.longest] = [Math.min(this.shortest, wait), Math.max(this.longest, wait)];
    if (began > this.began + TOGETHER && now > this.ended + TOGETHER)
      [this.count, this.began, this.ended] = [this.count + 1, began, now];
    this.isOn = this.count >= EQUAL_WAITS * (this.changes >= SCATTERED_CHANGES ? 2 : 1);
  }

  /** Follows a call that has ended without an answer, but not after the same wait. */
  onOtherEnd(): void {
    if (this.count > 0) this.changes++;
    this.isOn = false;
    this.count = this.longest = 0;
    this.shortest = Infinity;
    this.began = this.ended = -Infinity;
  }
}

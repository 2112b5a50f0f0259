/**
 * Detects process pauses, such as a blocked event loop or a suspended process. A pause lets all
 * running calls time out, which must not count against the dependency. See "Lost time" in
 * docs/internals/protocol.md.
 *
 * A periodic tick that comes late reveals a pause. The timer of a call can fire before that tick,
 * so each reading of the clock also checks the time since the last tick.
 */

import { performance as loop } from "node:perf_hooks";

import { later, now } from "./time.js";

const TICK = 100;
/** A tick that is this late shows a stall. */
const STALL = 250;
/** After a stall of this length, all that the process knows is old. */
const STANDSTILL = 3000;

export class Stalls {
  /** The sum of all stalls, in milliseconds. */
  total = 0;
  /** When the process last continued after a standstill. */
  resumedAt = -Infinity;
  private tickedAt = 0;
  /** How long the event loop had been idle at `tickedAt`. */
  private idle = 0;
  private ticker: NodeJS.Timeout | undefined;
  private calls = 0;
  private onResume: ((since: number, now: number) => void) | undefined;

  /** The client has read its clock. Whatever runs first after a stall notices the stall here. */
  notice(time: number): void {
    if (this.isLate(time)) this.tick(true);
  }

  /** Returns a stall that nothing else has noticed, so the code that has just run has caused it. */
  blocked(time: number): number {
    if (!this.isLate(time) || idleTime() - this.idle >= TICK + STALL) return 0;
    return this.tick(false);
  }

  /** Ticks until `stop`. Otherwise the timer ticks only while calls run. */
  start(onResume: (since: number, now: number) => void): void {
    this.onResume = onResume;
    this.startTicks();
  }

  stop(): void {
    this.onResume = undefined;
  }

  beginCall(): void {
    this.calls++;
    if (!this.ticker) this.startTicks();
  }

  endCall(): void {
    this.calls--;
  }

  /** A fake time can be on either side of the real one. `tick` then finds no stall. */
  private isLate(time: number): boolean {
    return this.ticker !== undefined && Math.abs(time - this.tickedAt) >= TICK + STALL;
  }

  private startTicks(): void {
    this.tickedAt = now();
    this.idle = idleTime();
    this.ticker ??= later(TICK, () => {
      this.tick(true);
      if (this.calls > 0 || this.onResume) this.ticker?.refresh();
      else this.ticker = undefined;
    });
  }

  /** Returns the stall since the last tick. */
  private tick(canResume: boolean): number {
    const [since, time] = [this.tickedAt, now()];
    const stall = time - since - TICK;
    this.tickedAt = time;
    this.idle = idleTime();
    if (stall < STALL) return 0;
    this.total += stall;
    if (canResume && stall >= STANDSTILL && this.onResume) {
      // `time` would be too late: the call that has found the standstill read the clock earlier.
      this.resumedAt = since + TICK + STALL;
      this.onResume(since, time);
    }
    return stall;
  }
}

/** How long the event loop has been idle. Bun and Deno can lack this figure. */
function idleTime(): number {
  return (loop as { nodeTiming?: { idleTime?: number } }).nodeTiming?.idleTime ?? 0;
}

/**
 * The clock of one client, which notices when the process stands still.
 *
 * A stopped process, or a blocked event loop, lets all running calls pass their deadlines. A tick
 * that comes late shows this. The timer of a call can run before that tick, so each reading of the
 * clock also looks at the time since the last one.
 */

import { performance as loop } from "node:perf_hooks";

import { asDelay, cancel, detached, later, now } from "./time.js";

const TICK = 100;
/** A tick that is this late shows a stall. */
const STALL = 250;
/** After a stall of this length, all that the process knows is old. */
const STANDSTILL = 3000;

export class Clock {
  /** The sum of all stalls. */
  stalled = 0;
  /** When the process last continued after a standstill. */
  resumedAt = -Infinity;
  private tickedAt = 0;
  /** How long the event loop had been idle at `tickedAt`. */
  private idle = 0;
  private ticker: NodeJS.Timeout | undefined;
  private calls = 0;
  private onResume: ((since: number, now: number) => void) | undefined;
  private last = 0;
  private offset = 0;

  /** A standalone client has the time of the program, so that fake timers move it. */
  constructor(private readonly standalone: boolean) {}

  /** The time. Whatever runs first after a stall notices that here. */
  now(): number {
    const time = this.read();
    if (this.isLate(time)) this.tick(true);
    return time;
  }

  /**
   * For a call whose own code has just run. Returns the length of a stall that nothing else has
   * noticed, and which is therefore the work of that call.
   */
  blocked(): number {
    if (!this.isLate(this.read()) || idleTime() - this.idle >= TICK + STALL) return 0;
    return this.tick(false);
  }

  /** Runs `action` after `delay`, unless the returned function is called first. */
  after(delay: number, action: () => void): () => void {
    if (!this.standalone) {
      const timer = later(delay, action);
      return () => cancel(timer);
    }
    const clear = clearTimeout;
    // In jsdom, a timer is a number.
    const timer: NodeJS.Timeout | number = detached(() => setTimeout(action, asDelay(delay)));
    if (typeof timer === "object") timer.unref();
    return () => clear(timer);
  }

  /** Ticks until `stop`. Otherwise the clock ticks only while calls run. */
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

  private read(): number {
    if (!this.standalone) return now();
    // A fake clock begins at 0, but the time of a client never goes back.
    const time = performance.now();
    if (time < this.last) this.offset += this.last - time;
    this.last = time;
    return time + this.offset;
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
    this.stalled += stall;
    if (canResume && stall >= STANDSTILL && this.onResume) {
      // Not `time`: the call that has found the standstill has read the clock before that.
      this.resumedAt = since + TICK + STALL;
      this.onResume(since, time);
    }
    return stall;
  }
}

/** Bun and Deno can lack this figure. */
function idleTime(): number {
  return (loop as { nodeTiming?: { idleTime?: number } }).nodeTiming?.idleTime ?? 0;
}

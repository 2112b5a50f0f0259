/** The clock of one client, which notices when the process stands still. */

import { later, now } from "./time.js";

const TICK = 500;
/** If a tick is this late, the process has stood still: stopped, frozen or blocked. */
const STANDSTILL = 3000;

export class Clock {
  /** When the process last continued after it had stood still. */
  resumedAt = -Infinity;
  private tickedAt = Infinity;
  private ticker: NodeJS.Timeout | undefined;
  private onResume: ((since: number, now: number) => void) | undefined;

  /** The time. Whatever runs first after a standstill notices that here. */
  now(): number {
    const [since, time] = [this.tickedAt, now()];
    if (time > since + TICK + STANDSTILL) {
      this.tickedAt = this.resumedAt = time;
      this.onResume?.(since, time);
    }
    return time;
  }

  /** Runs `action` after `delay`, unless the returned function is called first. */
  after(delay: number, action: () => void): () => void {
    const timer = later(delay, action);
    return () => clearTimeout(timer);
  }

  start(onResume: (since: number, now: number) => void): void {
    this.onResume = onResume;
    this.tickedAt = now();
    this.ticker = setInterval(() => (this.tickedAt = this.now()), TICK).unref();
  }

  stop(): void {
    this.tickedAt = Infinity;
    clearInterval(this.ticker);
  }
}

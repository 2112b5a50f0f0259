/** The clock of one client. Times are in milliseconds. */

import { Stalls } from "./stalls.js";
import { asDelay, cancel, detached, later, now } from "./time.js";

export class Clock {
  readonly stalls = new Stalls();
  private last = 0;
  private offset = 0;

  /** A standalone client has the time of the program, so that fake timers move it. */
  constructor(private readonly standalone: boolean) {}

  /** The time. Each reading also looks for a stall. */
  now(): number {
    const time = this.read();
    this.stalls.notice(time);
    return time;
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

  /** The time, without looking for a stall. */
  read(): number {
    if (!this.standalone) return now();
    // A fake clock begins at 0, but the time of a client never goes back.
    const time = performance.now();
    if (time < this.last) this.offset += this.last - time;
    this.last = time;
    return time + this.offset;
  }
}

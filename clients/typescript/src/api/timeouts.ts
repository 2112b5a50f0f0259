/**
 * The timeouts of one breaker or circuit. They are equally long, so they end in order and share one
 * timer. A timer for each call would cost as much as all the rest of it.
 */

import { checkNumber, TimeoutError } from "../base/errors.js";
import { afterProgramTime, hasRealTimers, later, now } from "../base/time.js";

/** The longest delay of a timer. */
const MAX_TIMEOUT = 2 ** 31 - 2;

/** A running call, in a doubly linked list or with a timer of its own. */
export interface Running {
  readonly began: number;
  readonly reject: (error: TimeoutError) => void;
  /** Set when the call has timed out. */
  error: TimeoutError | undefined;
  previous: Running | undefined;
  next: Running | undefined;
  clear: (() => void) | undefined;
}

/** Reads a timeout option. Returns `Infinity` if it is off. Throws a `ConfigError` if invalid. */
export function limitOf(option: string, value: number | false): number {
  return (value !== false && checkNumber(option, value, 0, MAX_TIMEOUT)) || Infinity;
}

/** Reads the option `timeout`. Throws a `ConfigError` if it is invalid. */
export function timeoutsOf(timeout: number | false, shared = true): Timeouts | undefined {
  const limit = limitOf("timeout", timeout);
  return limit < Infinity ? new Timeouts(limit, shared) : undefined;
}

export class Timeouts {
  private first: Running | undefined;
  private last: Running | undefined;
  /** The timer keeps the process alive only while a call runs. */
  private timer: NodeJS.Timeout | undefined;

  /** Without `shared`, no timer remains after a call. */
  constructor(
    readonly limit: number,
    private readonly shared: boolean,
  ) {}

  /** `began` saves a reading of the real clock, if the caller has just made one. */
  add(reject: Running["reject"], began = now()): Running {
    const previous = this.last;
    const call: Running = { began, reject, error: undefined, previous, next: undefined, clear: undefined };
    // A test can replace or clear its fake timers between any two calls.
    if (!this.shared || !hasRealTimers()) {
      call.clear = afterProgramTime(this.limit, this.fail.bind(this, call));
      return call;
    }
    if (this.last) {
      this.last.next = call;
    } else {
      this.first = call;
      if (this.timer) this.timer.ref();
      else this.arm(call, began);
    }
    this.last = call;
    return call;
  }

  /** Forgets a call that has ended. Each call needs this exactly once. */
  remove(call: Running): void {
    if (call.error) return;
    if (call.clear) return call.clear();
    const { previous, next } = call;
    if (previous) previous.next = next;
    else this.first = next;
    if (next) next.previous = previous;
    else this.last = previous;
    if (!this.first) this.timer?.unref();
  }

  private arm({ began }: Running, time: number): void {
    const due = began + this.limit;
    // By its rounding, the timer can be ahead of the clock.
    this.timer = later(due - time, () => this.expire(Math.max(now(), due))).ref();
  }

  private expire(time: number): void {
    this.timer = undefined;
    while (this.first && this.first.began + this.limit <= time) this.fail(this.first);
    if (this.first) this.arm(this.first, time);
  }

  private fail(call: Running): void {
    this.remove(call);
    call.error = new TimeoutError(this.limit);
    call.reject(call.error);
  }
}

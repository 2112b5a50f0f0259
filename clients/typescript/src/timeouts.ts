/**
 * The timeouts of one breaker. They are equally long, so they end in order and share one timer. A
 * timer for each call would cost as much as all the rest of it.
 */

import { TimeoutError } from "./errors.js";
import { now } from "./time.js";

/** A running call, in a doubly linked list. */
export interface Running {
  readonly began: number;
  readonly reject: (error: TimeoutError) => void;
  /** Set when the call has timed out. */
  error: TimeoutError | undefined;
  previous: Running | undefined;
  next: Running | undefined;
}

export class Timeouts {
  private first: Running | undefined;
  private last: Running | undefined;
  /** It keeps the process alive only while a call runs. */
  private timer: NodeJS.Timeout | undefined;

  constructor(private readonly timeout: number) {}

  add(began: number, reject: Running["reject"]): Running {
    const call: Running = { began, reject, error: undefined, previous: this.last, next: undefined };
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

  /** The call has ended. Call this once for each. */
  remove(call: Running): void {
    if (call.error) return;
    const { previous, next } = call;
    if (previous) previous.next = next;
    else this.first = next;
    if (next) next.previous = previous;
    else this.last = previous;
    if (!this.first) this.timer?.unref();
  }

  private arm({ began }: Running, time: number): void {
    const due = began + this.timeout;
    // The timer can be ahead of the clock: by its rounding, or as the fake timer of a test.
    this.timer = setTimeout(() => this.expire(Math.max(now(), due)), Math.ceil(due - time));
  }

  private expire(time: number): void {
    this.timer = undefined;
    while (this.first && this.first.began + this.timeout <= time) {
      const call = this.first;
      this.remove(call);
      call.error = new TimeoutError(this.timeout);
      call.reject(call.error);
    }
    if (this.first) this.arm(this.first, time);
  }
}

/**
 * The real clock and timers, which the fake timers of tests do not replace. Times are milliseconds,
 * and "never" is `Infinity`.
 */

import { AsyncResource } from "node:async_hooks";
import { performance } from "node:perf_hooks";
import * as timers from "node:timers";

const MAX_DELAY = 2 ** 31 - 1;
const { setTimeout: start, clearTimeout: clear, setImmediate: immediately } = timers;
/** The async context in which the package was loaded. */
const background = new AsyncResource("brama");

export const now: () => number = performance.now.bind(performance);

/** Whether the global `setTimeout` is that of Node.js, and not one of a test or of jsdom. */
export function hasRealTimers(): boolean {
  return setTimeout === start && !("clock" in start);
}

export function between(least: number, most: number): number {
  return least + Math.random() * (most - least);
}

/** Runs `work` outside the caller's async context, so that it joins no trace of a request. */
export function detached<T>(work: () => T): T {
  return background.runInAsyncScope(work);
}

/** Runs `work` after the current task, outside the caller's async context. */
export function soon(work: () => void): void {
  detached(() => void Promise.resolve().then(work));
}

/** Resolves after the event loop has handled the input that has already arrived. */
export function nextTurn(): Promise<void> {
  return new Promise((resolve) => immediately(resolve));
}

/** A delay that timers accept. */
export function asDelay(delay: number): number {
  return Math.min(Math.max(Math.ceil(delay), 1), MAX_DELAY);
}

/** A timer that does not keep the process alive. It can be early, so check the clock again. */
export function later(delay: number, action: () => void): NodeJS.Timeout {
  return detached(() => start(action, asDelay(delay)).unref());
}

/**
 * Runs `action` after `delay` by the global timers, which a test can have replaced. The timer keeps
 * the process alive. Returns the function that cancels it.
 */
export function afterProgramTime(delay: number, action: () => void): () => void {
  // A test can replace its fake timers before this one is cleared.
  const clearOwn = clearTimeout;
  const timer = setTimeout(action, delay);
  return () => clearOwn(timer);
}

export function cancel(timer: NodeJS.Timeout | undefined): void {
  clear(timer);
}

/** Keeps the process alive until `work` ends. A caller must be awaiting that work. */
export async function awaited<T>(work: Promise<T>): Promise<T> {
  const timer = start(() => undefined, MAX_DELAY);
  try {
    return await work;
  } finally {
    clear(timer);
  }
}

/** Lets tasks wait for a change. Waiting does not keep the process alive. */
export class Signal {
  private readonly waiters = new Set<() => void>();

  /** Ends at the next `notify`, or after `delay`. */
  wait(delay = Infinity): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        clear(timer);
        this.waiters.delete(wake);
        resolve();
      };
      const timer = delay < Infinity ? later(delay, wake) : undefined;
      this.waiters.add(wake);
    });
  }

  /** Calls `listener` at each `notify`, until the returned function is called. */
  listen(listener: () => void): () => void {
    this.waiters.add(listener);
    return () => this.waiters.delete(listener);
  }

  notify(): void {
    for (const wake of this.waiters) wake();
  }
}

/** The clock and the timers. Times are milliseconds, and "never" is `Infinity`. */

const MAX_DELAY = 2 ** 31 - 1;

export function now(): number {
  return performance.now();
}

export function between(least: number, most: number): number {
  return least + Math.random() * (most - least);
}

/** A timer that does not keep the process alive. It can be early, so check the clock again. */
export function later(delay: number, action: () => void): NodeJS.Timeout {
  return setTimeout(action, Math.min(Math.max(Math.ceil(delay), 1), MAX_DELAY)).unref();
}

/** Keeps the process alive until `work` ends. Only for work that a caller awaits. */
export async function awaited<T>(work: Promise<T>): Promise<T> {
  const timer = setTimeout(() => undefined, MAX_DELAY);
  try {
    return await work;
  } finally {
    clearTimeout(timer);
  }
}

/** Lets tasks wait for a change. Waiting does not keep the process alive. */
export class Signal {
  private readonly waiters = new Set<() => void>();

  /** Ends at the next `notify`, or after `delay`. */
  wait(delay = Infinity): Promise<void> {
    return new Promise((resolve) => {
      const wake = (): void => {
        clearTimeout(timer);
        this.waiters.delete(wake);
        resolve();
      };
      const timer = delay < Infinity ? later(delay, wake) : undefined;
      this.waiters.add(wake);
    });
  }

  notify(): void {
    for (const wake of this.waiters) wake();
  }
}

/** Clocks that a test supplies, so that a busy machine changes no result. */

import { createRequire } from "node:module";
import type { TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import type * as Time from "../src/base/time.js";
import type { Client } from "../src/index.js";

/** The exports themselves. An `import` gives a copy, which the client does not read. */
const time = createRequire(__filename)("../src/base/time.js") as typeof Time;

/** For tests that need real timers: the client finds no stall, so it excuses no timeout. */
export function withoutStalls(client: Client): Client {
  Object.assign(client.runtime.context.clock.stalls, { tick: () => 0 });
  return client;
}

/**
 * Replaces all clocks and timers of standalone clients until the end of a test. No other test of
 * the file may run meanwhile.
 */
export class FakeTime {
  now = 0;
  /** The timers that wait, each with its time. */
  private readonly timers = new Map<{ action: () => void }, number>();

  constructor(t: TestContext) {
    const start = (delay: number, action: () => void): object => this.start(delay, action);
    const clear = (timer: { action: () => void }): boolean => this.timers.delete(timer);
    const wait = Reflect.get(time.Signal.prototype, "wait");
    const replace = (owner: object, fields: Record<string, unknown>): void => {
      const real = Object.fromEntries(Object.keys(fields).map((key) => [key, Reflect.get(owner, key)]));
      Object.assign(owner, fields);
      t.after(() => Object.assign(owner, real));
    };
    replace(performance, { now: () => this.now });
    replace(time, { now: () => this.now, later: start, cancel: clear });
    replace(globalThis, {
      setTimeout: (action: () => void, delay: number) => start(delay, action),
      clearTimeout: clear,
    });
    replace(time.Signal.prototype, {
      wait(this: Time.Signal, delay = Infinity): Promise<void> {
        const changed = wait.call(this);
        if (delay === Infinity) return changed;
        return Promise.race([changed, new Promise<void>((resolve) => start(delay, resolve))]);
      },
    });
  }

  /** The number of timers that wait. */
  get pending(): number {
    return this.timers.size;
  }

  /** Time passes, and no timer runs, as while the event loop is blocked. */
  block(milliseconds: number): void {
    this.now += milliseconds;
  }

  /** Rejects with the reason of `signal` as soon as that aborts. */
  sleep(milliseconds: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      this.start(milliseconds, resolve);
      signal?.addEventListener("abort", () => reject(signal.reason as Error));
    });
  }

  /** Runs the timers in their order until `work` has ended, for at most an hour of fake time. */
  async run<Result>(work: Promise<Result>): Promise<Result> {
    const ends: unknown[] = [];
    void Promise.allSettled([work]).then((end) => ends.push(end));
    const limit = this.now + 3_600_000;
    for (await nextTurn(); ends.length === 0; await nextTurn()) {
      const [next] = [...this.timers].sort(([, one], [, other]) => one - other);
      if (!next || next[1] > limit) throw new Error("no timer ends the work");
      this.timers.delete(next[0]);
      this.now = Math.max(this.now, next[1]);
      next[0].action();
    }
    return work;
  }

  private start(delay: number, action: () => void): object {
    const timer = {
      action,
      ref: () => timer,
      unref: () => timer,
      refresh: () => void this.timers.set(timer, this.now + time.asDelay(delay)),
    };
    timer.refresh();
    return timer;
  }
}

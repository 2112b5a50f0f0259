/**
 * The failure rate of the recent calls of this process, over a sliding window.
 *
 * The window covers the time `rules.window`, and slides in ten *steps*, so that it need not store
 * single calls. For example, a window of 10 s has steps of 1 s, and one pair of counters for each
 * step. When a new step begins, the oldest one is dropped.
 *
 * The window *reaches* the rate if it has at least `rules.minCalls` calls, and at least the
 * fraction `rules.rate` of them has failed. With 20 and 0.5, 10 failures among 20 calls reach it.
 * 10 failures among 19 calls do not, because the calls are too few.
 *
 * Usually the cluster computes the failure rate of a circuit. The client needs its own rate for two
 * things. While the cluster is unreachable, the rate opens a circuit breaker in this process.
 * Otherwise, reaching the rate makes the client report its calls at once.
 */

import type { OfflineRules } from "./view.js";

/** The window moves in so many steps. */
const STEPS = 10;

/** The counters of one step. `step` is its number: the time divided by the length of a step. */
interface Part {
  readonly step: number;
  calls: number;
  failures: number;
}

export class RateWindow {
  private parts: Part[] = [];
  private current: Part | undefined;
  private calls = 0;
  private failures = 0;

  /** Counts a call, and says whether the calls in the window reach the rate of `rules`. */
  add(failed: boolean, rules: OfflineRules, now: number): boolean {
    const step = Math.floor((now * STEPS) / rules.window);
    const current = this.current?.step === step ? this.current : this.moveTo(step);
    current.calls++;
    this.calls++;
    if (failed) {
      current.failures++;
      this.failures++;
    }
    return this.calls >= rules.minCalls && this.failures / this.calls >= rules.rate;
  }

  clear(): void {
    this.parts = [];
    this.current = undefined;
  }

  /** Begins the part of a new step, and drops the parts that have left the window. */
  private moveTo(step: number): Part {
    this.current = { step, calls: 0, failures: 0 };
    this.parts = [...this.parts.filter((old) => old.step > step - STEPS && old.step < step), this.current];
    this.calls = this.parts.reduce((sum, part) => sum + part.calls, 0);
    this.failures = this.parts.reduce((sum, part) => sum + part.failures, 0);
    return this.current;
  }
}

/**
 * The failure rate of the recent calls of this process, over a sliding window.
 *
 * The window slides in ten steps, so it stores no single calls. For example, a window of 10 s has
 * one part for each second. With a rate of 0.5 and `minCalls` 20, it *reaches* the rate when it has
 * at least 20 calls, and at least half of them have failed.
 *
 * The client needs its own rate to open its breaker while the cluster is unreachable, and to report
 * early while it is reachable. The cluster sends the thresholds as `OfflineRules`.
 */

import type { OfflineRules } from "./view.js";

/** The window moves in so many steps. */
const STEPS = 10;

/** The calls of one step. `step` is the time divided by the length of a step. */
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

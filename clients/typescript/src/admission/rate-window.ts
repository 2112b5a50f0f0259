/**
 * The failure rate of the recent calls of this process, for the offline breaker and the rate alarm.
 * The window slides in steps, so that it need not store single calls.
 */

import type { OfflineRules } from "./view.js";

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

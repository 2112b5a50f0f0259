/**
 * Says when a circuit breaker of this process alone would probe. Times are in milliseconds. See
 * "Shadow breaker" in docs/internals/mechanisms.md.
 */

import type { OfflineRules } from "./view.js";

/** The shortest pause after a failed probe, unless the open period is even shorter. */
const SHORT_PAUSE = 5000;

/** Follows the calls since the last success, as if the rejected ones had failed. */
export class ShadowBreaker {
  /** The calls that the shadow breaker would have admitted. */
  private attempts = 0;
  /** The calls that have really failed. */
  private failures = 0;
  /** When the shadow breaker's open period ends. */
  private probeAt = -Infinity;
  /** When the window of a failure rate ends. */
  private windowUntil = -Infinity;

  close(): void {
    this.attempts = this.failures = 0;
    this.probeAt = this.windowUntil = -Infinity;
  }

  /** Counts a number of `calls`. They have failed if `failed` is true, and else were rejected. */
  add(calls: number, failed: boolean, rules: OfflineRules, now: number): void {
    if (failed) this.failures += calls;
    if (now < this.probeAt) return;
    const limit = limitOf(rules);
    // Rare calls never reach the minimum of a failure rate, so each window counts anew.
    if (rules.failures === Infinity && this.attempts < limit && now >= this.windowUntil) {
      this.attempts = 0;
      this.windowUntil = now + rules.window;
    }
    this.attempts += calls;
    if (this.attempts >= limit) this.probeAt = now + rules.open;
  }

  /** Counts enough failures to open the shadow breaker, as at a hold or a suspension. */
  open(rules: OfflineRules, now: number): void {
    this.add(limitOf(rules), true, rules, now);
  }

  /** When the offline breaker probes again, after a probe that has failed now. */
  retryAt(rules: OfflineRules, now: number): number {
    if (rules.open === Infinity) return Infinity;
    const probeAt = this.failures >= limitOf(rules) ? this.probeAt : now;
    return Math.min(now + rules.open, Math.max(now + SHORT_PAUSE, probeAt));
  }
}

/** The number of failed calls that opens the shadow breaker. */
function limitOf(rules: OfflineRules): number {
  return rules.failures < Infinity ? rules.failures : Math.max(rules.minCalls, 1);
}

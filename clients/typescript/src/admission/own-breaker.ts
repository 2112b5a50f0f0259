/**
 * When a breaker of this process alone would probe: "After a failed probe" in
 * docs/internals/protocol.md.
 */

import type { OfflineRules } from "./view.js";

/** The pause after a failed probe, while a breaker of this process would admit calls. */
const SHORT_PAUSE = 5000;

/** Follows the calls since the last success, as if the rejected ones had failed. */
export class OwnBreaker {
  private attempts = 0;
  private failures = 0;
  private probeAt = -Infinity;
  private windowUntil = -Infinity;

  close(): void {
    this.attempts = this.failures = 0;
    this.probeAt = this.windowUntil = -Infinity;
  }

  /** Counts calls that have failed, or else were rejected. */
  add(calls: number, failed: boolean, rules: OfflineRules, now: number): void {
    if (failed) this.failures += calls;
    if (now < this.probeAt) return;
    const limit = limitOf(rules);
    if (rules.failures === Infinity && this.attempts < limit && now >= this.windowUntil) {
      this.attempts = 0;
      this.windowUntil = now + rules.window;
    }
    this.attempts += calls;
    if (this.attempts >= limit) this.probeAt = now + rules.open;
  }

  open(rules: OfflineRules, now: number): void {
    this.add(limitOf(rules), true, rules, now);
  }

  /** The end of an open period that begins now. */
  retryAt(rules: OfflineRules, now: number): number {
    if (rules.open === Infinity) return Infinity;
    const probeAt = this.failures >= limitOf(rules) ? this.probeAt : now;
    return Math.min(now + rules.open, Math.max(now + SHORT_PAUSE, probeAt));
  }
}

function limitOf(rules: OfflineRules): number {
  return rules.failures < Infinity ? rules.failures : Math.max(rules.minCalls, 1);
}

/**
 * Times the probes of an offline breaker that has inherited its open state, for example from the
 * cluster. Waiting a whole open period after each failed probe could block this process for longer
 * than an ordinary breaker that sees only its calls. A short fixed pause would send a dead
 * dependency too many probes.
 *
 * So the client simulates that ordinary breaker. The simulation never admits or rejects a call. It
 * only answers when such a breaker would probe next. Times are in milliseconds. See "Shadow
 * breaker" in docs/internals/protocol.md.
 */

import type { OfflineRules } from "./view.js";

/** The shortest pause after a failed probe, unless the open period is even shorter. */
const SHORT_PAUSE = 5000;

export class ShadowBreaker {
  /** The calls since the last success that have really run and failed. */
  private realFailures = 0;
  /**
   * The failures that the simulated breaker has seen. They include the rejected calls that it would
   * have admitted, which presumably would have failed too.
   */
  private assumedFailures = 0;
  /** When the simulated open period ends. */
  private openUntil = -Infinity;
  /** When the current window of a failure rate ends. */
  private windowUntil = -Infinity;

  /** Starts over, because a call has succeeded or the cluster has closed the circuit. */
  close(): void {
    this.assumedFailures = this.realFailures = 0;
    this.openUntil = this.windowUntil = -Infinity;
  }

  onFailure(rules: OfflineRules, now: number): void {
    this.realFailures++;
    this.assumeFailures(1, rules, now);
  }

  onRejection(rules: OfflineRules, now: number): void {
    this.assumeFailures(1, rules, now);
  }

  /** Opens at once, because a hold or a suspension shows that this process has failed enough. */
  open(rules: OfflineRules, now: number): void {
    this.realFailures += thresholdOf(rules);
    this.assumeFailures(thresholdOf(rules), rules, now);
  }

  /** When the offline breaker probes again, after a probe that has failed now. */
  retryAt(rules: OfflineRules, now: number): number {
    if (rules.open === Infinity) return Infinity;
    // Rejections alone are no evidence, so the long pause needs enough real failures.
    const probeAt = this.realFailures >= thresholdOf(rules) ? this.openUntil : now;
    return Math.min(now + rules.open, Math.max(now + SHORT_PAUSE, probeAt));
  }

  private assumeFailures(count: number, rules: OfflineRules, now: number): void {
    // An open breaker would not have made these calls.
    if (now < this.openUntil) return;
    const threshold = thresholdOf(rules);
    // A failure rate needs its minimum of calls within one window, so each window counts anew.
    if (rules.failures === Infinity && this.assumedFailures < threshold && now >= this.windowUntil) {
      this.assumedFailures = 0;
      this.windowUntil = now + rules.window;
    }
    this.assumedFailures += count;
    // The count stays above the threshold, so each later failure acts as a failed probe.
    if (this.assumedFailures >= threshold) this.openUntil = now + rules.open;
  }
}

/** The failures that open a breaker: the consecutive ones, or else the minimum of a rate. */
function thresholdOf(rules: OfflineRules): number {
  return rules.failures < Infinity ? rules.failures : Math.max(rules.minCalls, 1);
}

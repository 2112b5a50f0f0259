/**
 * Says when a circuit breaker of this process alone would probe.
 *
 * The *offline breaker* is a circuit breaker in this process, which decides about calls while the
 * cluster cannot. It often begins open because the cluster had opened the circuit, perhaps for the
 * failures of other clients. Later it admits a *probe*, a call that tests the dependency. If that
 * probe fails, a whole further open period can be far too long. A breaker that knew only this
 * client's calls might still be closed, or about to probe.
 *
 * So the client simulates such a breaker, the *own breaker*. The own breaker admits and rejects
 * nothing. It follows the calls since the last success, and assumes that the rejected calls would
 * have failed too. After a failed probe, it gives the time of the offline breaker's next probe:
 *
 * - If too few calls of this client have really failed to open a breaker, the next probe is in 5 s.
 * - Otherwise the next probe is when the own breaker's open period ends, but in 5 s at the
 *   earliest.
 *
 * In both cases, the pause is at most one open period.
 *
 * For example, five failures open a breaker for 60 s, and a probe of the offline breaker fails at
 * 20 s. An ordinary breaker would probe again at 20 + 60 = 80 s. If this client had five failures
 * at 0 s, the own breaker is open until 60 s, so the next probe is at 60 s. If the probe was this
 * client's first failure, the next probe is at 20 + 5 = 25 s.
 *
 * The parameter `rules` says what opens a breaker, and for how long. `rules.failures` is the number
 * of failures in a row, and is infinite if only a failure rate opens the breaker. A rate needs
 * `rules.minCalls` calls within the time `rules.window`. `rules.open` is the open period.
 *
 * Times are in milliseconds. See "After a failed probe" in docs/internals/protocol.md.
 */

import type { OfflineRules } from "./view.js";

/** The shortest pause after a failed probe, unless the open period is even shorter. */
const SHORT_PAUSE = 5000;

/** Follows the calls since the last success, as if the rejected ones had failed. */
export class OwnBreaker {
  /** The calls that the own breaker would have admitted. */
  private attempts = 0;
  /** The calls that have really failed. */
  private failures = 0;
  /** When the own breaker's open period ends. */
  private probeAt = -Infinity;
  /** When the window of a failure rate ends. */
  private windowUntil = -Infinity;

  /** Resets the own breaker, as after a success. */
  close(): void {
    this.attempts = this.failures = 0;
    this.probeAt = this.windowUntil = -Infinity;
  }

  /** Counts a number of `calls`. They have failed if `failed` is true, and else were rejected. */
  add(calls: number, failed: boolean, rules: OfflineRules, now: number): void {
    if (failed) this.failures += calls;
    if (now < this.probeAt) return;
    const limit = limitOf(rules);
    // If only a failure rate opens the breaker, enough calls must fall into one window of time. So
    // the count begins again when a window ends with too few calls.
    if (rules.failures === Infinity && this.attempts < limit && now >= this.windowUntil) {
      this.attempts = 0;
      this.windowUntil = now + rules.window;
    }
    this.attempts += calls;
    if (this.attempts >= limit) this.probeAt = now + rules.open;
  }

  /**
   * Counts enough failures to open the own breaker. The client does this when its calls must stop
   * because of its own failures.
   */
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

/** The number of failed calls that opens the own breaker. */
function limitOf(rules: OfflineRules): number {
  return rules.failures < Infinity ? rules.failures : Math.max(rules.minCalls, 1);
}

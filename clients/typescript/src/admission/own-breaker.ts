/**
 * Says when a circuit breaker of this process alone would probe.
 *
 * The *offline breaker* decides in this process while the cluster cannot. It often begins open
 * because the cluster had opened the circuit, perhaps for the failures of other clients. Such an
 * opening is *inherited*. If its *probe*, the call that tests the dependency, then fails, a whole
 * further open period can be far too long. A breaker that knew only this client's calls might still
 * be closed, or about to probe.
 *
 * So the client keeps a model of that breaker, the *own breaker*. The model admits and rejects
 * nothing. It follows the calls since the last success, as if the rejected ones had failed too. The
 * offline breaker probes again when the model would, but pauses for at least 5 s and at most one
 * open period.
 *
 * For example, five failures open a circuit for 60 s. The dependency dies at 0 s, the client calls
 * once a second, and its first probe is at 55 s. If the client had five failures at 0 s, it probes
 * again at 60, 120 and 180 s. If it had none, it probes at 60, 65, 70 and 75 s, and only then
 * pauses for long.
 *
 * `rules` come from the cluster, and say how many failures open a breaker, and for how long. Times
 * are in milliseconds. See "After a failed probe" in docs/internals/protocol.md.
 */

import type { OfflineRules } from "./view.js";

/** The pause after a failed probe, while a breaker of this process would admit calls. */
const SHORT_PAUSE = 5000;

/** Follows the calls since the last success, as if the rejected ones had failed. */
export class OwnBreaker {
  /** The calls that the model would have admitted. */
  private attempts = 0;
  /** The calls that have really failed. */
  private failures = 0;
  /** When the model admits its next call. */
  private probeAt = -Infinity;
  private windowUntil = -Infinity;

  /** Resets the model, as after a success. */
  close(): void {
    this.attempts = this.failures = 0;
    this.probeAt = this.windowUntil = -Infinity;
  }

  /** Counts calls that have failed, or else were rejected. */
  add(calls: number, failed: boolean, rules: OfflineRules, now: number): void {
    if (failed) this.failures += calls;
    if (now < this.probeAt) return;
    const limit = limitOf(rules);
    // Only a failure rate opens this circuit. It needs enough calls within one window.
    if (rules.failures === Infinity && this.attempts < limit && now >= this.windowUntil) {
      this.attempts = 0;
      this.windowUntil = now + rules.window;
    }
    this.attempts += calls;
    if (this.attempts >= limit) this.probeAt = now + rules.open;
  }

  /** Counts as many failures as open the model, when the client's own failures stop its calls. */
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

/** The number of failed calls that opens the model. */
function limitOf(rules: OfflineRules): number {
  return rules.failures < Infinity ? rules.failures : Math.max(rules.minCalls, 1);
}

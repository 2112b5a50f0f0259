package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.View.Rules;

/**
 * Knows when a breaker of this process alone would probe: "Offline" in protocol.md. It follows the
 * calls since the last success, as if the rejected ones had failed.
 */
final class OwnBreaker {
  /** The pause after a failed probe, while a breaker of this process would admit calls. */
  private static final long SHORT_PAUSE = 5 * SECOND;

  private long attempts;
  private long failures;
  private long probeAt = -NEVER;
  private long windowUntil = -NEVER;

  void close() {
    attempts = 0;
    failures = 0;
    probeAt = -NEVER;
    windowUntil = -NEVER;
  }

  /** Counts calls that have failed, or else were rejected. */
  void add(long calls, boolean failed, Rules rules, long now) {
    failures += failed ? calls : 0;
    if (now < probeAt) {
      return;
    }
    if (!countsFailures(rules) && attempts < limit(rules) && now >= windowUntil) {
      attempts = 0;
      windowUntil = now + rules.window();
    }
    attempts += calls;
    if (attempts >= limit(rules)) {
      probeAt = now + rules.open();
    }
  }

  void open(Rules rules, long now) {
    add(limit(rules), true, rules, now);
  }

  /** Returns the end of an open period that begins now. */
  long retryAt(Rules rules, long now) {
    long until = Math.max(now + SHORT_PAUSE, failures >= limit(rules) ? probeAt : now);
    return rules.open() >= NEVER ? now + rules.open() : Math.min(now + rules.open(), until);
  }

  private static boolean countsFailures(Rules rules) {
    return rules.failures() < Long.MAX_VALUE;
  }

  private static long limit(Rules rules) {
    return countsFailures(rules) ? rules.failures() : Math.max(rules.minCalls(), 1);
  }
}

package brama.client.internal.admission.offline;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.View.Rules;

/**
 * Models an ordinary circuit breaker that sees only this process's calls. It rejects nothing, and
 * only chooses when the offline breaker probes again.
 *
 * <p>The offline breaker can inherit its open state from a view, a hold or a suspension. A whole
 * open period after each failed probe could then block calls for longer than an unshared breaker
 * would. So the next probe comes when this model would probe. The model assumes that rejected calls
 * would have failed.
 *
 * <p>Needs the gate's lock. See "Shadow breaker" in docs/internals/protocol.md.
 */
public final class ShadowBreaker {
  /** The time between probes while the real failures are below the threshold. */
  private static final long SHORT_PAUSE = 5 * SECOND;

  /** The failed and the rejected calls that the shadow breaker would have admitted. */
  private long attempts;

  /** The calls that have really run and failed. */
  private long failures;

  /** When the shadow breaker admits its next call. */
  private long probeAt = -NEVER;

  /**
   * When {@link #attempts} begins again, for a policy with only a rate. Its minimum of calls
   * applies to one window.
   */
  private long windowUntil = -NEVER;

  public void close() {
    attempts = 0;
    failures = 0;
    probeAt = -NEVER;
    windowUntil = -NEVER;
  }

  /** Counts calls. They have failed if {@code failed} is true, and otherwise were rejected. */
  public void add(long calls, boolean failed, Rules rules, long now) {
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

  /** Opens the shadow breaker, by counting as many real failures as its threshold. */
  public void open(Rules rules, long now) {
    add(limit(rules), true, rules, now);
  }

  /** Returns when the offline breaker may probe again, if it opens now. */
  public long retryAt(Rules rules, long now) {
    long until = Math.max(now + SHORT_PAUSE, failures >= limit(rules) ? probeAt : now);
    return rules.open() >= NEVER ? now + rules.open() : Math.min(now + rules.open(), until);
  }

  private static boolean countsFailures(Rules rules) {
    return rules.failures() < Long.MAX_VALUE;
  }

  /** Returns the threshold. For a policy with only a rate, that is its minimum of calls. */
  private static long limit(Rules rules) {
    return countsFailures(rules) ? rules.failures() : Math.max(rules.minCalls(), 1);
  }
}

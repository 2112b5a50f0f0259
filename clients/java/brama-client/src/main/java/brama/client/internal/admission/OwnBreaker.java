package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.View.Rules;

/**
 * Says how long a client that decides without the cluster waits after a failed probe.
 *
 * <p>While the cluster cannot decide, a classic breaker in this process does: the <i>offline
 * breaker</i>. After its <i>open time</i>, such as 60 s, it admits one call as a <i>probe</i> of
 * the dependency. If the probe fails, a breaker normally stays open for another whole open time.
 *
 * <p>That can be far too long here. The offline breaker begins open if the fleet's circuit was
 * open, even if this process has had few failures or none. With a breaker of its own in place of
 * Brama, the process might still be calling, and would notice a recovery sooner.
 *
 * <p>So this class models that imaginary breaker, the <i>own breaker</i>. It rejects no call. It
 * counts the calls since the last success, and assumes that the rejected ones would have failed.
 * Its <i>threshold</i> is the number of failures that open it. After a failed probe, the next probe
 * is due by these rules:
 *
 * <ul>
 *   <li>While this process has had fewer real failures than the threshold, after 5 s.
 *   <li>From then on, when the own breaker would probe, but after at least 5 s.
 *   <li>In both cases, after at most the open time.
 * </ul>
 *
 * <p>For example, the threshold is 5, the open time is 60 s, and the process calls once a second.
 * Failures of other clients open the circuit at 0 s, and the offline breaker first probes at 55 s.
 * All probes fail.
 *
 * <ul>
 *   <li>The calls at 0, 1, 2, 3 and 4 s are rejected. The own breaker takes them for 5 failures,
 *       and opens at 4 s. So it would probe at 4 + 60 = 64 s, at 64 + 60 = 124 s, and at 124 + 60 =
 *       184 s.
 *   <li>The real probes come 5 s apart at first, by the first rule: at 55, 60, 65, 70 and 75 s.
 *   <li>The probe at 75 s is the fifth real failure, so the second rule applies from then on. The
 *       next real probes are those of the own breaker, at 124 s and 184 s.
 * </ul>
 *
 * <p>See "After a failed probe" in docs/internals/protocol.md.
 */
final class OwnBreaker {
  /** The time between probes while the real failures are below the threshold. */
  private static final long SHORT_PAUSE = 5 * SECOND;

  /** The failed and the rejected calls that the own breaker would have admitted. */
  private long attempts;

  /** The calls that have really run and failed. */
  private long failures;

  /** When the own breaker admits its next call. */
  private long probeAt = -NEVER;

  /**
   * When {@link #attempts} begins again at 0, if it has not reached the threshold by then. This
   * applies only to a policy that opens at a failure rate alone. Such a policy needs a minimum of
   * calls within one window of time, so calls from earlier windows must not add up.
   */
  private long windowUntil = -NEVER;

  /** Forgets all calls, after a success or after the fleet's circuit has closed. */
  void close() {
    attempts = 0;
    failures = 0;
    probeAt = -NEVER;
    windowUntil = -NEVER;
  }

  /** Counts calls. They have failed if {@code failed} is true, and otherwise were rejected. */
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

  /** Opens the own breaker, by counting as many real failures as its threshold. */
  void open(Rules rules, long now) {
    add(limit(rules), true, rules, now);
  }

  /** Returns when the offline breaker may probe again, if it opens now. */
  long retryAt(Rules rules, long now) {
    long until = Math.max(now + SHORT_PAUSE, failures >= limit(rules) ? probeAt : now);
    return rules.open() >= NEVER ? now + rules.open() : Math.min(now + rules.open(), until);
  }

  /** Returns whether the policy opens after a number of failures, and not only at a rate. */
  private static boolean countsFailures(Rules rules) {
    return rules.failures() < Long.MAX_VALUE;
  }

  /** Returns the threshold. For a policy with only a rate, that is its minimum of calls. */
  private static long limit(Rules rules) {
    return countsFailures(rules) ? rules.failures() : Math.max(rules.minCalls(), 1);
  }
}

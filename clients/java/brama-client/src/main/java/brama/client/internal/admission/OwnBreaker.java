package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.View.Rules;

/**
 * Says how long a client without its cluster waits after a failed probe.
 *
 * <p>While the cluster cannot decide, a breaker in this process does: the <i>offline breaker</i>.
 * It can begin open because the shared circuit was open, although this process has had few failures
 * or none. If its <i>probe</i> (the call that tests the dependency) then fails, a whole new open
 * period can be far too long. A process without Brama might still be calling, and would notice a
 * recovery sooner.
 *
 * <p>So the client keeps a model of the breaker that this process would have alone, the <i>own
 * breaker</i>. It rejects no call, and only says how long the offline breaker stays open after such
 * a probe. It follows the calls since the last success, as if the rejected ones had failed.
 *
 * <p>For example, 5 failures open a breaker for 60 s, and the process calls once a second. The
 * circuit opens at 0 s because of other clients, and the first offline probe is at 55 s. Until this
 * process has had 5 failures itself, it probes every 5 s: at 55, 60, 65, 70 and 75 s. Then it
 * probes when the own breaker would: at 124 and 184 s.
 *
 * <p>See "After a failed probe" in docs/internals/protocol.md.
 */
final class OwnBreaker {
  /**
   * The pause after a failed probe, while this process has had too few failures to open a breaker.
   */
  private static final long SHORT_PAUSE = 5 * SECOND;

  /** The calls that the own breaker would have admitted. */
  private long attempts;

  private long failures;

  /** When the own breaker admits its next call. */
  private long probeAt = -NEVER;

  /**
   * With only a rule for a rate, the attempts begin again at this time: rare calls never meet it.
   */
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

  /** Counts as many failures at once as open the breaker. */
  void open(Rules rules, long now) {
    add(limit(rules), true, rules, now);
  }

  /** Returns the end of an open period of the offline breaker that begins now. */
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

package brama.client.internal.admission.rejection;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;

/**
 * Spreads the times at which rejected calls retry. Needs the circuit's lock.
 *
 * <p>An adaptive circuit <i>sheds</i> calls while its dependency is overloaded or down: it rejects
 * a part of them. If 1,000 rejected jobs were all told to retry in 3 s, they would return together
 * and be rejected again. So each rejection takes the next place in an imaginary queue, the
 * <i>backlog</i>, and is told to return when its turn comes.
 *
 * <p>The node states a basic wait, and the <i>spacing</i> between two places. A call is told the
 * basic wait, plus one spacing for each call before it in the backlog. For example, take a basic
 * wait of 3 s, a spacing of 0.1 s, and many jobs that are rejected at once. The first is told 3 s,
 * the second 3 + 0.1 = 3.1 s, and the 51st 3 + 50 * 0.1 = 8 s. These are averages, because the
 * basic wait is multiplied by a random factor from 0.5 to 1.5.
 *
 * <p>The backlog gets shorter as time passes. If it grows beyond a maximum that the node states,
 * the next call takes the first place again.
 *
 * <p>See "Shedding" in docs/internals/protocol.md.
 */
public final class Backlog {
  /** The basic wait if the node states none, as in a ramp. */
  private static final long DEFAULT_WAIT = 100 * Clock.MILLI;

  /**
   * The next free place in the backlog, as a time. The backlog is empty if that time has passed.
   */
  private long end = -Clock.NEVER;

  /**
   * Returns the time at which one more shed call should retry. The time is only advice: a call that
   * comes sooner is not rejected for that.
   *
   * @param rejection the part of the node's message about the circuit that has the basic wait, the
   *     spacing and the maximum
   */
  public long retryAt(Json rejection, long now) {
    long wait = Clock.millis(rejection, "retry_after_ms", DEFAULT_WAIT);
    long spacing = Clock.millis(rejection, "spacing_ms", 0);
    if (spacing <= 0) {
      return now + wait;
    }
    long start = end > now && end - now <= Clock.millis(rejection, "max_backlog_ms", 0) ? end : now;
    end = start + spacing;
    return start + Clock.between(0.5, 1.5, wait);
  }
}

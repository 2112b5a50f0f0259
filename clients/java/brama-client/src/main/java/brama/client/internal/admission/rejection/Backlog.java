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
 * <p>The node states the numbers. For example, with a time to retry of 3 s and a spacing of 100 ms,
 * the first of a burst of jobs is told about 3 s, the second 3.1 s, and the 51st 8 s. The 3 s are
 * multiplied by a random 0.5 to 1.5. A backlog that exceeds the node's maximum begins again at 0.
 *
 * <p>See "Shedding" in docs/internals/protocol.md.
 */
public final class Backlog {
  /** The time to retry with older nodes, which send none. */
  private static final long DEFAULT_WAIT = 100 * Clock.MILLI;

  /** The next free place in the backlog. */
  private long end = -Clock.NEVER;

  /**
   * Returns the time at which one more shed call should retry. That delays no admission.
   *
   * @param rejection the part of the node's message about the circuit that has the numbers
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

package brama.client.internal.admission.rejection;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.base.Clock;

/**
 * Computes the time to retry for a call that is rejected after the circuit's open period. Needs the
 * circuit's lock.
 *
 * <p>Jobs that obey the time to retry of a rejection all return when the circuit's open period
 * ends. Only one of them can be the <i>probe</i>, the call that tests whether the dependency is
 * back. If the others were told to retry at once, they would use up their attempts while the probe
 * runs. So their time to retry, the <i>advice</i>, grows while rejected calls keep coming.
 *
 * <p>The advice is 0.5 s plus twice the time since the first of these rejections, and at most 20 s.
 * So the first call is told 0.5 s. A call 1 s later is told 0.5 + 2 * 1 = 2.5 s, and one after 4 s
 * is told 0.5 + 2 * 4 = 8.5 s. Each result is then multiplied by a random factor from 1 to 1.5, so
 * that the jobs do not return together.
 *
 * <p>The advice begins again at 0.5 s once the rejections have ended. The client assumes that if
 * all advised times have been over for more than 1 s.
 *
 * <p>See "Advice after the open period" in docs/internals/protocol.md.
 */
public final class Advice {
  private static final long SHORTEST = SECOND / 2;
  private static final long LONGEST = 20 * SECOND;

  /**
   * The advice begins again if the next rejection is more than this after {@link #advisedUntil}.
   */
  private static final long GRACE = SECOND;

  /** When the first of the current rejections has happened. */
  private long since;

  /** The latest time at which any call was told to retry. */
  private long advisedUntil = -NEVER;

  /**
   * Returns the time at which one more rejected call should retry. The time is only advice: a call
   * that comes sooner is not rejected for that.
   */
  public long retryAt(long now) {
    if (now > advisedUntil + GRACE) {
      since = now;
    }
    long wait = Math.min(SHORTEST + 2 * Math.max(now - since, 0), LONGEST);
    long retryAt = now + Clock.between(1, 1.5, wait);
    advisedUntil = Math.max(advisedUntil, retryAt);
    return retryAt;
  }

  public void reset() {
    advisedUntil = -NEVER;
  }
}

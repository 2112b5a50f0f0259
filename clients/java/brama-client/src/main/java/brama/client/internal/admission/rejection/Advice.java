package brama.client.internal.admission.rejection;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.base.Clock;

/**
 * The time to retry for a call that is rejected after the open period. Needs the gate's lock. See
 * "Advice" in docs/internals/mechanisms.md.
 */
public final class Advice {
  private static final long SHORTEST = SECOND / 2;
  private static final long LONGEST = 20 * SECOND;

  /** The advice begins again if a rejection comes so long after {@link #advisedUntil}. */
  private static final long GRACE = SECOND;

  /** When the first of the current rejections has happened. */
  private long since;

  /** The latest time at which any call was told to retry. */
  private long advisedUntil = -NEVER;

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

package brama.client.internal.admission.rejection;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.base.Clock;

/**
 * Chooses the retry delay for calls that are rejected after the open period has ended, usually
 * because another call is the probe. Nobody knows how long that probe will take. So the delay grows
 * while the rejections continue, and callers do not use up their attempts in the meantime.
 *
 * <p>Needs the gate's lock. See "Retry delay" in docs/internals/protocol.md.
 */
public final class RetryDelay {
  private static final long SHORTEST = SECOND / 2;
  private static final long LONGEST = 20 * SECOND;

  /**
   * The delay starts short again if no rejection comes within this time after {@link
   * #latestRetryAt}.
   */
  private static final long GRACE = SECOND;

  /** When the current series of rejections began. */
  private long since;

  /** The latest time at which any call was told to retry. */
  private long latestRetryAt = -NEVER;

  public long retryAt(long now) {
    if (now > latestRetryAt + GRACE) {
      since = now;
    }
    long wait = Math.min(SHORTEST + 2 * Math.max(now - since, 0), LONGEST);
    long retryAt = now + Clock.between(1, 1.5, wait);
    latestRetryAt = Math.max(latestRetryAt, retryAt);
    return retryAt;
  }

  public void reset() {
    latestRetryAt = -NEVER;
  }
}

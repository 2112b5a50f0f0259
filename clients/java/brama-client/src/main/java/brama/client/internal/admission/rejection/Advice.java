package brama.client.internal.admission.rejection;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.base.Clock;

/**
 * The time to retry that grows while a probe runs: "Advice after the open period" in protocol.md.
 * Needs the gate's lock.
 */
public final class Advice {
  private static final long SHORTEST = SECOND / 2;
  private static final long LONGEST = 20 * SECOND;

  /** The advice begins anew if no caller has returned this long after the last advised time. */
  private static final long GRACE = SECOND;

  private long since;
  private long advisedUntil = -NEVER;

  /** Returns the advice for one more rejected call. */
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

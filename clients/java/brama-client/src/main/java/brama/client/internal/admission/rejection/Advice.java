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
 * <p>For example, the first such call is told to wait 0.5 s. A call that comes 1 s later is told
 * 2.5 s, and one after 4 s is told 8.5 s. The growth ends at 20 s, and each time is multiplied by a
 * random 1 to 1.5. The advice begins again at 0.5 s if no call has come by 1 s after the latest
 * advised time.
 *
 * <p>See "Advice after the open period" in docs/internals/protocol.md.
 */
public final class Advice {
  private static final long SHORTEST = SECOND / 2;
  private static final long LONGEST = 20 * SECOND;

  /** The advice begins anew if no caller has returned this long after the last advised time. */
  private static final long GRACE = SECOND;

  private long since;
  private long advisedUntil = -NEVER;

  /** Returns the time at which one more rejected call should retry. That delays no admission. */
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

package brama.client.internal.admission;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import org.jspecify.annotations.Nullable;

/**
 * Learns from cancelled probes whether the calls beside a probe must wait. It relies on the lock of
 * its user. Times are in nanoseconds. See "Siblings" in docs/internals/mechanisms.md.
 */
public final class Siblings {
  /** A call that begins before a probe is this old is its sibling. */
  public static final long SIBLING_AGE = MILLISECONDS.toNanos(100);

  private static final int MAX_PASSED = 8;

  private static final long BLAME_WITHIN = MILLISECONDS.toNanos(250);
  private static final int MAX_LATE_ROUNDS = 3;

  /** The marker of the outage in which the siblings of all probes wait, or null. */
  private @Nullable Object waitIn;

  private int lateRounds;

  /** The first late cancellation raises this, so probes that run together count as one round. */
  private long round;

  /**
   * Notes that a probe begins.
   *
   * @param outage a blame lasts for all probes with an equal value
   * @param hasWaited whether the call has waited as a sibling. It can then be cancelled soon only
   *     because its time is over, so no rejection is blamed
   */
  public OfProbe onProbe(Object outage, boolean hasWaited) {
    boolean isTrial = lateRounds >= MAX_LATE_ROUNDS;
    if (isTrial) {
      lateRounds = 0;
    }
    return new OfProbe(outage, isTrial, !hasWaited && !outage.equals(waitIn));
  }

  public void onClosed() {
    lateRounds = 0;
  }

  public final class OfProbe {
    private final long ownRound = round;
    private final Object outage;

    private final boolean isTrial;

    private final boolean canBeBlamed;

    /** When the first sibling was rejected, or null. */
    private @Nullable Long rejectedAt;

    private long blameWithin = BLAME_WITHIN;

    private int passed;

    private boolean probeHasEnded;
    private boolean blamed;

    private OfProbe(Object outage, boolean isTrial, boolean canBeBlamed) {
      this.outage = outage;
      this.isTrial = isTrial;
      this.canBeBlamed = canBeBlamed;
    }

    /** Returns whether the siblings wait for the probe, because their rejection would cancel it. */
    public boolean mustWait() {
      return isTrial || outage.equals(waitIn);
    }

    /** Returns whether one more overdue sibling passes, and counts it. */
    public boolean tryPass() {
      boolean passes = passed < MAX_PASSED;
      passed += passes ? 1 : 0;
      return passes;
    }

    /**
     * The caller's timeout has run during the wait for the permit, and cancels the probe that much
     * sooner. That must not look like the effect of a rejection.
     */
    public void onPermit(long waited) {
      blameWithin = BLAME_WITHIN - waited;
    }

    /**
     * Only the first rejection counts. A later one could be just before the cancellation by chance.
     */
    public void onRejected(long now) {
      if (rejectedAt == null) {
        rejectedAt = now;
      }
    }

    /**
     * Returns whether a rejection is blamed, which excuses the probe in an adapter. Only the first
     * probes of an outage get that excuse. Otherwise a short timeout could cancel each probe of a
     * dependency that hangs, and none would fail.
     */
    public boolean onProbeCancelled(long now) {
      if (probeHasEnded) {
        return blamed;
      }
      probeHasEnded = true;
      blamed = canBeBlamed && rejectedAt != null && now - rejectedAt <= blameWithin;
      if (blamed) {
        waitIn = outage;
      } else if (isTrial) {
        round++;
      } else if (rejectedAt != null && ownRound == round) {
        round++;
        lateRounds++;
      }
      return blamed;
    }

    /** Notes that the probe has succeeded or failed. After a cancellation, this has no effect. */
    public void onProbeCounted(boolean succeeded) {
      if (probeHasEnded) {
        return;
      }
      probeHasEnded = true;
      lateRounds = 0;
      if (isTrial && succeeded) {
        waitIn = outage;
      }
    }
  }
}

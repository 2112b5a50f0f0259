package brama.client.internal.admission.rejection;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import org.jspecify.annotations.Nullable;

/**
 * Decides whether the calls that begin together with a probe, its siblings, wait for that probe.
 *
 * <p>A program that starts several calls together often cancels all of them when one fails. In a
 * half-open circuit, one becomes the probe and the others are rejected, so the program cancels each
 * probe and the circuit never closes. Most programs want their rejections at once, however, so
 * siblings wait only after cancelled probes have shown this pattern.
 *
 * <p>The user of this class must synchronize it. Times are in nanoseconds. See "Siblings" in
 * docs/internals/protocol.md.
 */
public final class Siblings {
  /** A call that begins before a probe is this old is its sibling. */
  public static final long SIBLING_AGE = MILLISECONDS.toNanos(100);

  private static final int MAX_PASSED = 8;

  /** A rejection counts as the cause of a cancellation that follows within this time. */
  private static final long CAUSE_WITHIN = MILLISECONDS.toNanos(250);

  private static final int MAX_LATE_ROUNDS = 3;

  /** The marker of the outage in which the siblings of all probes wait, or null. */
  private @Nullable Object waitIn;

  private int lateRounds;

  /** The first late cancellation raises this, so probes that run together count as one round. */
  private long round;

  /**
   * Notes that a probe begins.
   *
   * @param outage identifies the outage. What one probe shows applies to all probes of that outage
   * @param hasWaited whether the call has waited as a sibling. It can then be cancelled soon only
   *     because its time is over, so no rejection counts as the cause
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

    private final boolean rejectionCanBeCause;

    /** When the first sibling was rejected, or null. */
    private @Nullable Long rejectedAt;

    private long causeWithin = CAUSE_WITHIN;

    private int passed;

    private boolean probeHasEnded;
    private boolean cancelledByRejection;

    private OfProbe(Object outage, boolean isTrial, boolean rejectionCanBeCause) {
      this.outage = outage;
      this.isTrial = isTrial;
      this.rejectionCanBeCause = rejectionCanBeCause;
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
      causeWithin = CAUSE_WITHIN - waited;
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
     * Returns whether a sibling's rejection has caused the cancellation. An adapter then does not
     * count the probe as failed. Only the first probes of an outage get that exception. Otherwise a
     * short timeout could cancel each probe of a dependency that hangs, and none would fail.
     */
    public boolean onProbeCancelled(long now) {
      if (probeHasEnded) {
        return cancelledByRejection;
      }
      probeHasEnded = true;
      cancelledByRejection =
          rejectionCanBeCause && rejectedAt != null && now - rejectedAt <= causeWithin;
      if (cancelledByRejection) {
        waitIn = outage;
      } else if (isTrial) {
        round++;
      } else if (rejectedAt != null && ownRound == round) {
        round++;
        lateRounds++;
      }
      return cancelledByRejection;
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

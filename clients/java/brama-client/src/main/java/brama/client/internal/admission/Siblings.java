package brama.client.internal.admission;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import org.jspecify.annotations.Nullable;

/**
 * Learns from cancelled probes whether the calls beside a probe must wait.
 *
 * <p>A half-open circuit admits one call as a <i>probe</i> of its dependency, and rejects the
 * others. A call that begins together with the probe, before that is 100 ms old, is its
 * <i>sibling</i>. Some programs start several calls as a group, and cancel all of them at the first
 * error. There, the rejection of a sibling cancels the probe, so the circuit would never close. The
 * cure is that siblings wait for the probe's end, instead of being rejected.
 *
 * <p>Waiting delays calls, so the client first needs evidence. A busy process always rejects some
 * sibling, so a cancelled probe alone shows little:
 *
 * <ul>
 *   <li>A probe is cancelled within 250 ms after the rejection of a sibling. The client
 *       <i>blames</i> that rejection, and the siblings of the next probes wait.
 *   <li>A probe with a rejected sibling is cancelled later, say after 2 s. That counts as one
 *       <i>late round</i>. Probes that run at the same time are one round.
 *   <li>After 3 late rounds, the siblings of one probe wait, as a <i>trial</i>. If that probe
 *       succeeds, the siblings of the next probes wait too.
 * </ul>
 *
 * <p>A probe can hang, so a sibling that has waited too long is <i>overdue</i>. Up to 8 of those
 * pass beside one probe, without the cluster's <i>permit</i> that a probe needs. Times are in
 * nanoseconds. One lock of the caller guards this object and its probes.
 *
 * <p>See "Probes" in docs/internals/protocol.md.
 */
public final class Siblings {
  /** A call that begins before a probe is this old is its sibling. */
  public static final long SIBLING_AGE = MILLISECONDS.toNanos(100);

  /** So many overdue siblings of a probe pass without a permit. */
  private static final int MAX_PASSED = 8;

  private static final long BLAME_WITHIN = MILLISECONDS.toNanos(250);
  private static final int MAX_LATE_ROUNDS = 3;

  /** The outage in which the siblings of all probes wait. */
  private @Nullable Object waitIn;

  private int lateRounds;

  /** Probes that run at the same time have begun with the same number. */
  private long round;

  /**
   * Returns the siblings of a probe that begins now.
   *
   * @param outage identifies the current outage. After a blamed rejection, siblings wait for as
   *     long as later probes pass an equal value
   * @param hasWaited whether the probe has waited for another one. Its caller's time is then almost
   *     over, so an early cancellation shows nothing
   */
  public OfProbe onProbe(Object outage, boolean hasWaited) {
    boolean isTrial = lateRounds >= MAX_LATE_ROUNDS;
    if (isTrial) {
      lateRounds = 0;
    }
    return new OfProbe(outage, isTrial, !hasWaited && !outage.equals(waitIn));
  }

  /** Notes that the circuit has closed. */
  public void onClosed() {
    lateRounds = 0;
  }

  /** The siblings of one probe. */
  public final class OfProbe {
    private final long ownRound = round;
    private final Object outage;

    /** Whether the siblings wait because of late rounds. */
    private final boolean isTrial;

    private final boolean canBeBlamed;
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
     * Notes how long the probe has waited for its permit. Its caller's time limit is nearer by that
     * time, so a cancellation must follow a rejection more closely.
     */
    public void onPermit(long waited) {
      blameWithin = BLAME_WITHIN - waited;
    }

    /**
     * Notes the rejection of a sibling that has not waited for a probe. Only the first one counts,
     * because a group cancels at its first error, and a busy process always has later ones.
     */
    public void onRejected(long now) {
      if (rejectedAt == null) {
        rejectedAt = now;
      }
    }

    /**
     * Notes a cancellation, and returns whether a rejection is blamed for it. That holds for at
     * most one round of an outage, so callers with a short time limit cannot excuse each probe.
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

package brama.client.internal.admission;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import org.jspecify.annotations.Nullable;

/**
 * Learns from cancelled probes whether the calls beside a probe must wait.
 *
 * <p>A half-open circuit admits one call as a <i>probe</i> of its dependency, and rejects the
 * others. A call that begins beside the probe, before the probe is 100 ms old, is its
 * <i>sibling</i>. Some programs start several calls as a group, and cancel all of them at the first
 * error. There, the rejection of a sibling cancels the probe, so the circuit would never close. The
 * cure is that siblings wait for the probe's end, instead of being rejected.
 *
 * <p>Waiting delays calls, so the client first needs evidence that the program is of that kind. A
 * cancelled probe with a rejected sibling is not enough: a busy process rejects a sibling of nearly
 * every probe, and the cancellation can have another cause. So the client uses these rules:
 *
 * <ul>
 *   <li>If a probe is cancelled within 250 ms after the rejection of a sibling, the client
 *       <i>blames</i> that rejection. The siblings of the next probes wait.
 *   <li>If the probe is cancelled later than that, say after 2 s, the client only counts one
 *       <i>late round</i>. Probes that run at the same time count as one round together.
 *   <li>After 3 late rounds, the siblings of one probe wait, as a <i>trial</i>. If that probe
 *       succeeds, the siblings of the next probes wait too.
 * </ul>
 *
 * <p>A probe can hang, so a sibling that has waited too long is <i>overdue</i>. Rejecting it would
 * still cancel the probe. So up to 8 overdue siblings of a probe are admitted.
 *
 * <p>Times are in nanoseconds. This class has no lock, and relies on the lock of its circuit.
 *
 * <p>See "Probes" in docs/internals/protocol.md.
 */
public final class Siblings {
  /** A call that begins before a probe is this old is its sibling. */
  public static final long SIBLING_AGE = MILLISECONDS.toNanos(100);

  /** So many overdue siblings of one probe are admitted. */
  private static final int MAX_PASSED = 8;

  private static final long BLAME_WITHIN = MILLISECONDS.toNanos(250);
  private static final int MAX_LATE_ROUNDS = 3;

  /** The marker of the outage in which the siblings of all probes wait, or null. */
  private @Nullable Object waitIn;

  private int lateRounds;

  /**
   * The number of the current round. Each probe remembers it at its start. The first late
   * cancellation raises it, so the other probes of that round are not counted again.
   */
  private long round;

  /**
   * Notes that a probe begins, and returns the object that decides about its siblings.
   *
   * @param outage a marker of the current outage. Once siblings must wait, they do so for all
   *     probes that are given an equal marker
   * @param hasWaited whether this call has first waited as the sibling of another probe. It may
   *     then be cancelled soon only because its own time is nearly over, so no rejection is blamed
   *     for that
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

    /** Whether this probe is a trial, whose siblings wait because of 3 late rounds. */
    private final boolean isTrial;

    /** Whether a rejection can be blamed if this probe is cancelled. */
    private final boolean canBeBlamed;

    /** When the first sibling was rejected, or null. */
    private @Nullable Long rejectedAt;

    private long blameWithin = BLAME_WITHIN;

    /** How many overdue siblings have been admitted. */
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
     * Notes how long the probe has waited for the cluster's permission to run, its <i>permit</i>.
     * The caller's timeout has run during that wait, so it cancels the probe that much sooner. That
     * must not look like the effect of a rejection. So the wait is deducted from the 250 ms: after
     * a wait of 100 ms, a rejection is blamed only within 150 ms.
     */
    public void onPermit(long waited) {
      blameWithin = BLAME_WITHIN - waited;
    }

    /**
     * Notes the rejection of a sibling. Only the first one counts, because a group cancels at its
     * first error. A later one could be just before the cancellation by chance.
     */
    public void onRejected(long now) {
      if (rejectedAt == null) {
        rejectedAt = now;
      }
    }

    /**
     * Notes that the probe was cancelled, and returns whether a rejection is blamed for that.
     *
     * <p>Some adapters count a cancelled call as a failure, but not if a rejection is blamed.
     * Probes that begin after the first blame of an outage get no such excuse. Otherwise a short
     * timeout could cancel each probe of a dependency that hangs, and none would count as a
     * failure.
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

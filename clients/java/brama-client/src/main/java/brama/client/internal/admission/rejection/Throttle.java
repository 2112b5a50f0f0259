package brama.client.internal.admission.rejection;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

/**
 * Limits this process to about one call at a time while the dependency seems to hang.
 *
 * <p>If the application's timeout is outside the guarded call, the client sees a hang only as calls
 * that are all cancelled after the same wait. Cancellations never count against the dependency, so
 * the circuit stays closed, and only this throttle keeps calls from piling up. Needs the gate's
 * lock. See "Cancelled calls" in docs/internals/protocol.md.
 */
public final class Throttle {
  /** A call that is cancelled within this time has not waited for an answer. */
  public static final long MIN_WAIT = 250 * MILLI;

  /** Calls that begin or end within this time count once. Equal waits can differ by as much. */
  private static final long TOGETHER = 50 * MILLI;

  /** The cancellations in a row that begin the throttle. */
  private static final int EQUAL_WAITS = 5;

  /**
   * After so many changes of the wait without an answer, it takes twice as many. Among scattered
   * waits, five equal ones would sooner or later occur by chance.
   */
  private static final int SCATTERED_CHANGES = 3;

  /** The throttle admits a call at least this often. */
  private static final long MAX_INTERVAL = 2 * SECOND;

  /** When the last call was admitted, while it still runs. */
  public long admittedAt = -NEVER;

  private long count;
  private long changes;
  private long shortest;
  private long longest;

  // When the last call that has counted began, and when it was cancelled.
  private long lastBegan;
  private long lastEnded;

  public boolean isOn() {
    return count >= (changes < SCATTERED_CHANGES ? EQUAL_WAITS : 2 * EQUAL_WAITS);
  }

  /** Returns when the next call can pass. */
  public long nextAt() {
    return admittedAt + Math.min(shortest, MAX_INTERVAL);
  }

  /** Counts a call that is cancelled after at least {@link #MIN_WAIT}. */
  public void onCancel(long began, long wait) {
    // So a loop that makes one call after another is never rejected.
    if (began >= admittedAt) {
      admittedAt = -NEVER;
    }
    shortest = Math.min(shortest, wait);
    longest = Math.max(longest, wait);
    if (count == 0 || longest - shortest > Math.max(TOGETHER, shortest / 10)) {
      onOtherEnd();
      shortest = wait;
      longest = wait;
    }
    if (count == 0 || (began - lastBegan > TOGETHER && began + wait - lastEnded > TOGETHER)) {
      count++;
      lastBegan = began;
      lastEnded = began + wait;
    }
  }

  /** Follows a call that has ended without an answer, but not after the same wait. */
  public void onOtherEnd() {
    changes += count > 0 ? 1 : 0;
    count = 0;
  }
}

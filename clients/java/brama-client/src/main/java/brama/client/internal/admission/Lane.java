package brama.client.internal.admission;

import brama.client.Snapshot;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import java.util.concurrent.atomic.LongAdder;
import org.jspecify.annotations.Nullable;

/**
 * The fast path: the calls of a healthy circuit take no lock. The gate opens the lane while it
 * would admit every call. A call then reads only {@link #open}, and adds its success to a counter.
 *
 * <p>A failure takes the lock, and each holder of the lock first moves the lane's successes to the
 * gate. So outcomes keep their order.
 */
public final class Lane {
  /**
   * What a call needs to know to use the open lane.
   *
   * @param until when the view is too old, so that calls must take the lock again
   * @param share the fraction of successes that must take the lock, because they can cause a report
   * @param snapshot null from a failure to the next success, because its count then changes
   */
  public record Open(
      Origin origin, View view, long until, double share, @Nullable Snapshot snapshot) {
    boolean is(View current, long currentUntil, double currentShare, boolean fails) {
      return view.equals(current)
          && until == currentUntil
          && share == currentShare
          && (snapshot == null) == fails;
    }

    /** Returns whether a success may skip the lock. {@code draw} is random, from 0 to 1. */
    boolean takes(Origin admitted, double draw) {
      return draw >= share && origin.equals(admitted);
    }
  }

  /** Null while the lane is closed. */
  public volatile @Nullable Open open;

  /** The origin of the successes in the counter. It stays when the lane closes. */
  Origin origin = Origin.NO_VIEW;

  private final LongAdder successes = new LongAdder();

  /** How many of the successes the gate has taken so far. */
  private volatile long taken;

  void set(@Nullable Open next) {
    origin = next == null ? origin : next.origin;
    open = next;
  }

  /** Counts a success. Returns false if the lane has changed, so the gate must take it at once. */
  @SuppressWarnings("ReferenceEquality") // An equal lane can have been closed in between.
  boolean succeed(Open used) {
    successes.increment();
    return open == used;
  }

  boolean hasSuccesses() {
    return successes.sum() != taken;
  }

  /** Returns the number of successes since this method last ran. Needs the lock of the gate. */
  long take() {
    long before = taken;
    long sum = successes.sum();
    if (sum != before) {
      taken = sum;
    }
    return sum - before;
  }
}

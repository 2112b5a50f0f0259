package brama.client.internal.admission;

import brama.client.Snapshot;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import java.util.concurrent.atomic.LongAdder;
import org.jspecify.annotations.Nullable;

/**
 * The fast path on which the calls of a healthy circuit take no lock.
 *
 * <p>Each circuit has one lock, that of its {@link Gate}. If 16 threads took it twice for each
 * call, they would wait for each other. So the lane caches the result "admit" of {@link
 * Decide#decide}. While it is open, a call reads one field to be admitted, and adds to a striped
 * counter when it succeeds. Each holder of the lock first takes these successes, so they keep their
 * order with all other outcomes. The gate closes the lane as soon as calls need a decision.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: what a node of the cluster tells this client about a circuit: whether to admit calls,
 *       and when to report them.
 *   <li>origin: the cluster and the generation of the view that has admitted a call.
 *   <li>sampled call: one of a random share of calls that is reported at once. In a large fleet,
 *       only these count for failures in a row.
 * </ul>
 */
public final class Lane {
  /**
   * What a call needs to know.
   *
   * @param origin names the view that admits calls
   * @param view that view
   * @param until when the view needs a renewal
   * @param share the share of the successes that need the lock: those that are sampled, or all
   * @param snapshot what the program sees meanwhile; null while calls fail
   */
  public record Open(
      Origin origin, View view, long until, double share, @Nullable Snapshot snapshot) {
    boolean is(View current, long currentUntil, double currentShare, boolean fails) {
      return view.equals(current)
          && until == currentUntil
          && share == currentShare
          && (snapshot == null) == fails;
    }

    /** Returns whether a success may skip the lock, given a random number from 0 to 1. */
    boolean takes(Origin admitted, double draw) {
      return draw >= share && origin.equals(admitted);
    }
  }

  public volatile @Nullable Open open;

  /** The origin of the last open lane. */
  Origin origin = Origin.NO_VIEW;

  private final LongAdder successes = new LongAdder();
  private final Runnable drain;
  private volatile long taken;

  Lane(Runnable drain) {
    this.drain = drain;
  }

  void set(@Nullable Open next) {
    origin = next == null ? origin : next.origin;
    open = next;
  }

  /** Counts a success. If the lane has changed meanwhile, the gate takes the count at once. */
  @SuppressWarnings("ReferenceEquality") // An equal lane can have been closed in between.
  void succeed(Open used) {
    successes.increment();
    if (open != used) {
      drain.run();
    }
  }

  boolean hasSuccesses() {
    return successes.sum() != taken;
  }

  /** Returns the successes since the last call. Needs the lock of the gate. */
  long take() {
    long before = taken;
    long sum = successes.sum();
    if (sum != before) {
      taken = sum;
    }
    return sum - before;
  }
}

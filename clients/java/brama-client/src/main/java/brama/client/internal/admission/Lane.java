package brama.client.internal.admission;

import brama.client.Snapshot;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import java.util.concurrent.atomic.LongAdder;
import org.jspecify.annotations.Nullable;

/**
 * The fast path on which the calls of a healthy circuit take no lock.
 *
 * <p>Each circuit has a {@link Gate}, the object that admits its calls and counts their outcomes
 * under one lock. If 16 threads took that lock twice for each call, they would wait for each other.
 * So the gate <i>opens</i> the lane while it would admit every call anyway. A call then reads only
 * the field {@link #open} to be admitted. If it succeeds, it adds 1 to a counter that needs no
 * lock. The gate closes the lane as soon as calls need a decision.
 *
 * <p>A failure still takes the lock. Each thread that takes the lock first moves the lane's
 * successes to the gate. So the gate counts successes and failures in the order in which they have
 * happened.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: the message in which a node of the cluster tells this client whether to admit the
 *       calls of a circuit, and when to report them.
 *   <li>generation: a number that the cluster raises each time a circuit changes its state, or
 *       begins to reject nearly all calls because its dependency is down. Only calls that were
 *       admitted in the current generation can change the state.
 *   <li>origin: the id of the cluster and the generation at the time when a call was admitted.
 *   <li>sampled call: a call that the client has chosen at random to be reported at once. If the
 *       node asks for sampling, as in a large fleet, only these calls count for failures in a row.
 * </ul>
 */
public final class Lane {
  /**
   * What a call needs to know to use the open lane.
   *
   * @param origin the origin that calls on the lane get
   * @param view the view that admits all calls
   * @param until when the view is too old, so that calls must take the lock again
   * @param share the fraction of successes, from 0 to 1, that must take the lock nevertheless.
   *     Usually these are the sampled calls. It is 1 while any success can matter at once, as after
   *     a failure
   * @param snapshot the description of the circuit that the program can read without the lock. It
   *     is null from a failure to the next success, because its count of failures then changes
   */
  public record Open(
      Origin origin, View view, long until, double share, @Nullable Snapshot snapshot) {
    /** Returns whether this object still has the given values, so that it needs no replacement. */
    boolean is(View current, long currentUntil, double currentShare, boolean fails) {
      return view.equals(current)
          && until == currentUntil
          && share == currentShare
          && (snapshot == null) == fails;
    }

    /**
     * Returns whether a success may skip the lock.
     *
     * @param admitted the origin of the call
     * @param draw a random number from 0 to 1
     */
    boolean takes(Origin admitted, double draw) {
      return draw >= share && origin.equals(admitted);
    }
  }

  /** Null while the lane is closed. */
  public volatile @Nullable Open open;

  /** The origin of the successes in the counter. It stays when the lane closes. */
  Origin origin = Origin.NO_VIEW;

  private final LongAdder successes = new LongAdder();

  /** Takes the gate's lock, and so moves the successes to the gate. */
  private final Runnable drain;

  /** How many of the successes the gate has taken so far. */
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

package brama.client.internal.admission;

import brama.client.CircuitName;

/**
 * What a gate needs from the part of the client that talks to the cluster, the <i>session</i>. No
 * method waits, or takes the lock of a gate.
 *
 * <p>A <i>gate</i> is the object that admits or rejects the calls of one circuit, and counts their
 * outcomes. It opens no socket and starts no thread, so it asks for all such work here. For
 * example, after a failure it calls {@link #report}. A thread of the session then fetches the
 * gate's outcomes, and sends them to the cluster.
 *
 * <p>Times are in nanoseconds.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>regular report: the request in which the client sends all waiting outcomes to the cluster,
 *       about once a second.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 * </ul>
 */
public interface Uplink {
  /**
   * Asks for a report of the gate's outcomes, before the next regular one.
   *
   * @param canWait whether a busy node may delay the report for a moment
   * @param regular whether the report counts as a regular one. The cluster computes failure rates
   *     only from regular reports, because the others have more than their part of the failures
   */
  void report(CircuitName circuit, boolean canWait, boolean regular);

  /** Makes the next regular report due within this time. */
  void reportWithin(long limit);

  /** Asks the cluster to create the circuit if it is missing, and sends its declared policy. */
  void register(CircuitName circuit);

  /** Asks for the permit of a probe. {@link Permits} gets the answer. */
  void acquire(CircuitName circuit);

  /** Returns whether the latest attempt on each node has failed, so that waiting is in vain. */
  boolean isUnreachable();

  /**
   * Returns how much of the time since {@code askedAt} a new client has needed for its own start,
   * such as the loading of classes. A call that waits for the cluster's first answer may wait
   * longer by this time, because the cluster has not caused that delay.
   */
  long warmUpSince(long askedAt, long now);
}

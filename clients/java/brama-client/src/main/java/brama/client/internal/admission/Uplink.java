package brama.client.internal.admission;

/**
 * What a gate needs from the session. No method waits, or takes the lock of a gate.
 *
 * <p>A gate opens no socket and starts no thread, so it asks for all such work here. For example,
 * after a failure it calls {@link #report}. A thread of the session then fetches the gate's
 * outcomes, and sends them to the cluster.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>gate: all that this process knows about one circuit. It admits or rejects that circuit's
 *       calls.
 *   <li>session: the part of the client that talks to the cluster.
 *   <li>regular report: the report of all waiting outcomes, about once a second.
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
   * @param regular whether the report counts as a regular one, and so has the calls from which the
   *     cluster computes rates
   */
  void report(Gate gate, boolean canWait, boolean regular);

  /** Makes the next regular report due within this time. */
  void reportWithin(long limit);

  /** Asks for the registration of the circuit. */
  void register(Gate gate);

  /** Asks for the permit of a probe. {@link Permits} gets the answer. */
  void acquire(Gate gate);

  /** Returns whether the latest attempt on each node has failed, so that waiting is in vain. */
  boolean isUnreachable();

  /**
   * Returns how much of the time since {@code askedAt} a new client has needed for its own start,
   * such as the loading of classes. That time is not the cluster's delay.
   */
  long warmUpSince(long askedAt, long now);
}

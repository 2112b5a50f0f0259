package brama.client.internal.admission;

/** What a gate needs from its client's session. No method waits, or takes the lock of a gate. */
public interface Uplink {
  /**
   * Asks for a report of the gate's outcomes.
   *
   * @param canWait whether a crowded node can get the report later
   * @param regular whether the report has the sample of the period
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

  /** Returns how much of the time since {@code askedAt} a cold client has needed for itself. */
  long warmUpSince(long askedAt, long now);
}

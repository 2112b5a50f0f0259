package brama.client.internal.admission.context;

import brama.client.CircuitName;

/**
 * Lets a gate ask for network requests, which the session sends in the background. No method blocks
 * or takes the lock of a gate. Times are in nanoseconds. See "When to report" in
 * docs/internals/protocol.md.
 */
public interface Uplink {
  /**
   * Asks for a report before the next regular one is due.
   *
   * @param deferrable whether a busy node may delay it for a moment
   * @param regular whether it counts as a regular one, and so for rates
   */
  void report(CircuitName circuit, boolean deferrable, boolean regular);

  /** Makes the next regular report due within this time. */
  void reportWithin(long limit);

  /** Includes the gate in the next tick of the client's timer. */
  void tickSoon(CircuitName circuit);

  void register(CircuitName circuit);

  /** Asks for the permit of a probe. {@link Permits} gets the answer. */
  void acquire(CircuitName circuit);

  /** Returns whether the latest attempt on each node has failed, so that waiting is in vain. */
  boolean isUnreachable();

  /** Returns how much of the time since {@code askedAt} the client's own start has taken. */
  long warmUpSince(long askedAt, long now);
}

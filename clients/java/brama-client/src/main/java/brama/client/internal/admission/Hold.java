package brama.client.internal.admission;

/**
 * Makes new calls wait while the cluster decides whether this client's failures open the circuit. A
 * report takes a round trip, in which a busy process could otherwise send thousands of calls to a
 * dead dependency. See "Hold" in docs/internals/protocol.md.
 */
final class Hold {
  /** When the offline breaker takes over. */
  final long until;

  final String reason;

  /** Whether the failures are sent. The answer to an earlier report does not end the hold. */
  boolean sent;

  Hold(long until, String reason) {
    this.until = until;
    this.reason = reason;
  }
}

package brama.client.internal.admission;

/**
 * The wait of calls for the cluster's answer to a report of failures. See "Hold" in
 * docs/internals/mechanisms.md.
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

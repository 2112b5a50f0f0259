package brama.client.internal.admission;

/**
 * Calls wait for the report of a run of failures that can open the circuit: "Hold" in protocol.md.
 */
final class Hold {
  final long until;
  final String reason;
  boolean sent;

  Hold(long until, String reason) {
    this.until = until;
    this.reason = reason;
  }
}

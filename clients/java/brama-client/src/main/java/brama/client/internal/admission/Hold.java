package brama.client.internal.admission;

/**
 * The wait of a circuit's calls for the cluster's answer to a report of failures.
 *
 * <p>A report takes milliseconds, in which a busy process could send many more calls to a dead
 * dependency. So when its own failures are enough to open the circuit, the client reports them at
 * once, and new calls wait for the cluster's answer. This wait is the <i>hold</i>.
 *
 * <p>For example, the policy opens the circuit after 5 failures in a row. The fifth failure of this
 * process begins a hold. The answer comes 4 ms later. If the circuit has opened, the waiting calls
 * are rejected, and otherwise they run. A hold lasts for at most the setting {@code
 * acquireTimeout}, which is 1 s by default. If no answer has come by then, a classic breaker in
 * this process takes over. That breaker begins open, and decides until the answer comes.
 *
 * <p>See "Hold" in docs/internals/protocol.md.
 */
final class Hold {
  /** When calls stop waiting for the answer, and the breaker in this process takes over. */
  final long until;

  /** The text of the last failure. */
  final String reason;

  /**
   * Whether the report of the failures has been sent. An answer that comes before that belongs to
   * an earlier report, and does not end the hold.
   */
  boolean sent;

  Hold(long until, String reason) {
    this.until = until;
    this.reason = reason;
  }
}

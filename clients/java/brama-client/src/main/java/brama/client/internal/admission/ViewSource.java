package brama.client.internal.admission;

/**
 * What a gate needs from the part of the client that fetches its views. No method waits, or takes
 * the lock of a gate.
 *
 * <p>Views come over a stream, or from repeated requests. The source knows whether they are
 * current. For example, after the process has stood still for seconds, its views can be out of
 * date. {@link #need} then tells a call to wait for new ones. If no node with a quorum answers for
 * 3 s (by default), the client is <i>offline</i>, and each gate decides with a breaker of its own.
 * Times are in nanoseconds.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>gate: all that this process knows about one circuit. It admits or rejects that circuit's
 *       calls.
 *   <li>view: what a node of the cluster tells this client about a circuit: whether to admit calls,
 *       and when to report them.
 *   <li>stream: a connection on which a node sends each new view at once.
 * </ul>
 */
public interface ViewSource {
  /** Notes that a call needs a view. Returns until when it waits for a more current one, or 0. */
  long need(long now);

  /** Returns until when calls wait for a more current view. It causes no request. */
  long awaitUntil();

  /** Returns until when calls need not ask {@link #need}. */
  long freshUntil();

  /** Returns when the gates begin to decide offline. That is never while a node answers. */
  long offlineAt();

  /** Looks for a node that answers, for a call that waits so long, or 0 if it cannot wait. */
  void searchNodes(long wait);
}

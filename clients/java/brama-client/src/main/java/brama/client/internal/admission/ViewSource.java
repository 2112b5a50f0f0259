package brama.client.internal.admission;

/**
 * What a gate needs from the part of the client that fetches its views. No method waits, or takes
 * the lock of a gate.
 *
 * <p>A <i>gate</i> is the object that admits or rejects the calls of one circuit. It decides by the
 * circuit's <i>view</i>: the last message in which a node has said whether to admit calls. A node
 * sends each new view at once over an open connection, or the client asks for views repeatedly.
 *
 * <p>The source knows whether the views are current. For example, after the process has not run for
 * seconds, they can be out of date. {@link #need} then tells a guarded call to wait for new ones.
 *
 * <p>If the client reaches no working cluster for 3 s (by default), it is <i>offline</i>. Each gate
 * then decides with a classic breaker in this process. Times are in nanoseconds.
 */
public interface ViewSource {
  /**
   * Notes that a guarded call needs a view, which can cause a request for one. Returns until when
   * that call should wait for a newer view, or 0 if the present view is good enough.
   */
  long need(long now);

  /** Returns until when a guarded call would wait for a newer view, but causes no request. */
  long awaitUntil();

  /** Returns until when the present view is good enough, so that calls can skip {@link #need}. */
  long freshUntil();

  /** Returns when the client counts as offline. That is {@code NEVER} while the cluster answers. */
  long offlineAt();

  /**
   * Asks further nodes if the present node stays silent, because a guarded call waits for a view.
   *
   * @param wait how long that call waits, or 0 if it cannot wait
   */
  void searchNodes(long wait);
}

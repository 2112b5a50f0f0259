package brama.client.internal.admission.context;

/**
 * Tells a gate whether its view is still current, and lets it ask for a newer one. The session
 * implements it with a stream or by polling. No method blocks or takes the lock of a gate. Times
 * are in nanoseconds. See "Watch" in docs/internals/protocol.md.
 */
public interface ViewSource {
  /** Can cause a request for a view. Returns until when a call should wait for it, or 0. */
  long need(long now);

  /** Returns until when a guarded call would wait for a newer view, but causes no request. */
  long awaitUntil();

  /** Returns until when the present view is good enough, so that calls can skip {@link #need}. */
  long freshUntil();

  /** Returns when the client counts as offline. That is {@code NEVER} while the cluster answers. */
  long offlineAt();

  /** Asks further nodes if this one stays silent. {@code wait} is that of the call, or 0. */
  void searchNodes(long wait);
}

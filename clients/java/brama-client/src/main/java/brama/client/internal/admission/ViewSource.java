package brama.client.internal.admission;

/** What a gate needs from the feed of its views. No method waits, or takes the lock of a gate. */
public interface ViewSource {
  /** Notes that a call needs a view. Returns until when it waits for a more current one. */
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

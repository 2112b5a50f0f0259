package brama.client.internal.admission.view;

/**
 * Identifies the circuit state in which a call was admitted, so that a late outcome cannot change a
 * newer state. It has the cluster's id as well as the generation, because a restored cluster has
 * unrelated generations. See "Watch" in docs/internals/protocol.md.
 */
public record Origin(long generation, String cluster) {
  /** For calls that were admitted before any view. They count for the current generation. */
  public static final Origin NO_VIEW = new Origin(-1, "");

  /** For calls that count in the totals only. */
  public static final Origin TOTALS = new Origin(0, "");
}

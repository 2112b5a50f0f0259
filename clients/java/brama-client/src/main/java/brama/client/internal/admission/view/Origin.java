package brama.client.internal.admission.view;

/**
 * Says in which state of its circuit a call was admitted, so that a late outcome cannot change a
 * newer state.
 *
 * <p>A <i>view</i> is a node's message about a circuit. Its <i>generation</i> is a number that
 * rises when the circuit changes its state or stops the fleet. For example, a call is admitted in
 * generation 7, hangs through a whole outage, and fails in generation 10. That failure counts only
 * in the <i>totals</i> of the circuit, and cannot open it again. Generations of different clusters
 * are unrelated, so the origin also names the cluster.
 *
 * @param generation that of the view that has admitted the call; negative without a view
 * @param cluster the id of the cluster; empty without a view
 */
public record Origin(long generation, String cluster) {
  /** For calls that were admitted before any view. They count for the current generation. */
  public static final Origin NO_VIEW = new Origin(-1, "");

  /** For calls that count in the totals only. */
  public static final Origin TOTALS = new Origin(0, "");
}

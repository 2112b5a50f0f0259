package brama.client.internal.admission.view;

/**
 * Says in which state of its circuit a call was admitted, so that a late outcome cannot change a
 * newer state.
 *
 * <p>A <i>view</i> is a node's message about a circuit. Its <i>generation</i> is a number that the
 * cluster raises each time the circuit changes its state, or begins to reject nearly all calls
 * because its dependency is down. Only calls of the current generation can change the state. Older
 * calls count only in the circuit's statistics, the <i>totals</i>.
 *
 * <p>For example, a call is admitted in generation 7. It hangs while the circuit opens (8), becomes
 * half-open (9) and closes (10), and then it fails. That failure cannot open the circuit again.
 *
 * <p>A cluster can be replaced, as by a restore from a backup. The generations of the new cluster
 * are unrelated to the old ones, so the origin also names the cluster.
 *
 * @param generation the generation of the view that has admitted the call; negative without a view
 * @param cluster the id of the cluster; empty without a view
 */
public record Origin(long generation, String cluster) {
  /** For calls that were admitted before any view. They count for the current generation. */
  public static final Origin NO_VIEW = new Origin(-1, "");

  /** For calls that count in the totals only. */
  public static final Origin TOTALS = new Origin(0, "");
}

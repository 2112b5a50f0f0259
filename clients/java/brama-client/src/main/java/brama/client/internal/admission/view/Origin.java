package brama.client.internal.admission.view;

/**
 * The view that has admitted a call.
 *
 * @param generation negative without a view
 * @param cluster empty without a view
 */
public record Origin(long generation, String cluster) {
  public static final Origin NO_VIEW = new Origin(-1, "");

  /** For calls that count in the totals only. */
  public static final Origin TOTALS = new Origin(0, "");
}

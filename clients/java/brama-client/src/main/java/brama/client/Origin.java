package brama.client;

/**
 * The view that has admitted a call.
 *
 * @param generation negative without a view
 * @param cluster empty without a view
 */
record Origin(long generation, String cluster) {
  static final Origin NO_VIEW = new Origin(-1, "");

  /** For calls that count in the totals only. */
  static final Origin TOTALS = new Origin(0, "");
}

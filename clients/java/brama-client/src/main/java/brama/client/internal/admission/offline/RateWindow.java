package brama.client.internal.admission.offline;

import brama.client.internal.admission.view.View;

/**
 * A sliding window over this process's recent calls and failures, for the offline breaker and the
 * rate alarm. It has ten buckets, so its memory is constant. See "When to report" in
 * docs/internals/protocol.md.
 */
public final class RateWindow {
  private static final int STEPS = 10;

  private final long[] calls = new long[STEPS];
  private final long[] failures = new long[STEPS];

  /** The number of the newest step: its time divided by the length of a step. */
  private long step;

  private long allCalls;
  private long allFailures;

  /** Counts calls. Returns whether the window now has both the minimum of calls and the rate. */
  public boolean add(long count, boolean failed, View.Rules rules, long now) {
    long current = Math.max(now, 0) / (rules.window() / STEPS);
    // Empty the buckets of the steps that have passed. A time that is one step behind can come from
    // a slower thread, and counts in the newest bucket. A time further behind means that the policy
    // has changed the length of the window, so all buckets are emptied.
    for (long i = Math.min(current < step - 1 ? STEPS : current - step, STEPS); i > 0; i--) {
      empty((int) ((step + i) % STEPS));
    }
    step = current == step - 1 ? step : current;
    calls[(int) (step % STEPS)] += count;
    failures[(int) (step % STEPS)] += failed ? count : 0;
    allCalls += count;
    allFailures += failed ? count : 0;
    return allCalls >= rules.minCalls() && isHigh(rules);
  }

  /**
   * Returns whether the rate is reached if the missing calls up to the minimum succeed. Then even a
   * success can complete the rule.
   */
  public boolean isHigh(View.Rules rules) {
    return allFailures > 0
        && (double) allFailures / (double) Math.max(allCalls, rules.minCalls()) >= rules.rate();
  }

  public void clear() {
    for (int i = 0; i < STEPS; i++) {
      empty(i);
    }
  }

  private void empty(int index) {
    allCalls -= calls[index];
    allFailures -= failures[index];
    calls[index] = 0;
    failures[index] = 0;
  }
}

package brama.client.internal.admission;

import brama.client.internal.admission.view.View;

/**
 * Counts the recent calls and failures of this process, for a failure rate.
 *
 * <p>A policy can open a circuit by a rate, such as "half of the calls of the last 10 s have
 * failed, and there were at least 20 calls". The client checks that rule on its own calls for two
 * purposes: to report at once when they reach the rate, and to decide alone while the cluster
 * cannot.
 *
 * <p>The window has ten buckets, so its memory is constant. For 10 s, each bucket has the calls of
 * one second, and the oldest bucket is dropped as a whole.
 */
final class RateWindow {
  private static final int STEPS = 10;

  private final long[] calls = new long[STEPS];
  private final long[] failures = new long[STEPS];
  private long step;
  private long allCalls;
  private long allFailures;

  /** Counts calls, and returns whether the window reaches the rate. */
  boolean add(long count, boolean failed, View.Rules rules, long now) {
    long current = Math.max(now, 0) / (rules.window() / STEPS);
    // A step far back shows that the window has another length now.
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
   * Returns whether the failures are enough for the rate. With a rate of 0.5 and a minimum of 20
   * calls, 10 failures are: further calls then meet the rule even if they succeed.
   */
  boolean isHigh(View.Rules rules) {
    return allFailures > 0
        && (double) allFailures / (double) Math.max(allCalls, rules.minCalls()) >= rules.rate();
  }

  void clear() {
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

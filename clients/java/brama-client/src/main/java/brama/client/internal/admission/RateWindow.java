package brama.client.internal.admission;

import brama.client.internal.admission.view.View;

/**
 * Counts the recent calls and failures of this process, for a failure rate.
 *
 * <p>A policy can open a circuit by a rate, such as "half of the calls of the last 10 s have
 * failed, and there were at least 20 calls". The client checks that rule on its own calls for two
 * purposes. While it has a cluster, it reports its calls at once when they reach the rate. Without
 * a cluster, it opens a breaker in this process instead.
 *
 * <p>The <i>window</i> is the time that the rule looks back. It is divided into ten equal
 * <i>steps</i> with one bucket each, so its memory is constant. In a window of 10 s, each bucket
 * has the calls of one second. When a new step begins, the oldest bucket is dropped as a whole.
 */
final class RateWindow {
  private static final int STEPS = 10;

  private final long[] calls = new long[STEPS];
  private final long[] failures = new long[STEPS];

  /** The number of the newest step: its time divided by the length of a step. */
  private long step;

  private long allCalls;
  private long allFailures;

  /** Counts calls. Returns whether the window now has both the minimum of calls and the rate. */
  boolean add(long count, boolean failed, View.Rules rules, long now) {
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
   * Returns whether the failures reach the rate, if missing calls up to the minimum count as
   * successes. For example, take a rate of 0.5 and a minimum of 20 calls. 10 failures alone are too
   * few calls for the rule. But 10 further successes would meet it, because 10 / 20 = 0.5. So this
   * returns true, and the client must check the rule after successes too.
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

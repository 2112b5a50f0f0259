package brama.client.internal.admission;

import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.View;

/**
 * Decides whether the streams of a circuit are judged by their first item or by their end. The
 * first item is the earlier evidence, but it would hide streams that break halfway. So after a
 * broken stream, only ends count until a call succeeds. Needs the gate's lock.
 */
final class Streams {
  /** The bounds of the time for which a probe must deliver items to count as a success. */
  static final long MIN_FLOW = 3 * SECOND;

  private static final long MAX_FLOW = 30 * SECOND;

  /** What is known about a call that has had its first item. */
  static final class Progress {
    final long firstAt;
    final boolean wasSlow;
    volatile long lastAt;

    /** Whether the stream tests a failing dependency, and has not flowed for long enough yet. */
    volatile boolean awaitsFlow;

    /** Whether the stream has been reported as a success before its end. */
    boolean counted;

    Progress(long now, boolean wasSlow) {
      firstAt = now;
      lastAt = now;
      this.wasSlow = wasSlow;
    }
  }

  /** The longest duration of a stream that has broken since the last success, or -1. */
  private long longestBreak = -1;

  boolean judgesByFirstItem(View view, boolean standalone) {
    return longestBreak < 0 && (standalone ? view.offline.rate() == 0 : view.firstItems);
  }

  /** Returns whether a stream has clearly outlasted those that have broken. */
  boolean hasFlowed(Progress stream, long now) {
    return now - stream.firstAt >= Math.clamp(2 * longestBreak, MIN_FLOW, MAX_FLOW);
  }

  void onBreak(long duration) {
    longestBreak = Math.max(longestBreak, duration);
  }

  void onSuccess() {
    longestBreak = -1;
  }
}

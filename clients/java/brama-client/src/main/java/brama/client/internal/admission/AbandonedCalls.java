package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Stalls;

/**
 * Tells whether a cancelled call has hung, by the successes of this process. It needs no lock of
 * the gate. See "Abandoned calls" in docs/internals/mechanisms.md.
 */
final class AbandonedCalls {
  private static final long SHORTEST_HANG = 250 * MILLI;
  private static final long JITTER = 100 * MILLI;
  private static final long PERIOD = 600 * SECOND;

  /** Calls that are cancelled within this time count once. */
  private static final long TOGETHER = 50 * MILLI;

  /** A call that began so near to the last timed success need not read the clock. */
  private static final long NEAR = MILLI / 20;

  private final Stalls stalls;

  // The longest late call since the last success, and when it was cancelled.
  private long patience;
  private long patienceAt = -NEVER;

  private long countedAt = -NEVER;

  private volatile long succeededAt = -NEVER;
  private volatile long clientErrorAt = -NEVER;

  // The longest successes of this period and of the one before. Only a success begins a period, so
  // an outage does not erase them.
  private volatile long longest;
  private volatile long longestBefore;
  private volatile long periodUntil = -NEVER;

  AbandonedCalls(Stalls stalls) {
    this.stalls = stalls;
  }

  void onSuccess(CallState call) {
    if (call.clientError != 0) {
      clientErrorAt = Clock.read();
    } else if (call.began <= stalls.tickedAt || Math.abs(call.began - succeededAt) > NEAR) {
      // Otherwise the call has ended before the timer's next tick, so it was short.
      long now = Clock.read();
      long took = call.duration(now);
      if (took > longest || now >= periodUntil) {
        addDuration(took, now);
      }
      succeededAt = now;
    }
  }

  private synchronized void addDuration(long took, long now) {
    if (now >= periodUntil) {
      longestBefore = longest;
      longest = took;
      periodUntil = now + PERIOD;
    } else {
      longest = Math.max(longest, took);
    }
  }

  /** Returns whether the dependency has answered a call since then, even with a 4xx. */
  boolean hasAnswerSince(long time) {
    return Math.max(succeededAt, clientErrorAt) > time;
  }

  /**
   * Returns whether a cancelled call has run unusually long, while none has succeeded. The
   * circuit's timeout is no measure: it ends other calls by itself, and a {@code Call} can be a
   * stream that flows unseen.
   */
  boolean isLate(CallState call, long now) {
    long last = succeededAt;
    return last != -NEVER
        && last <= call.began
        && call.duration(now) > Math.max(SHORTEST_HANG, normal() / 10 * 9);
  }

  /** Notes a {@linkplain #isLate late} call, and returns whether it is a timeout. */
  synchronized boolean counts(CallState call, long now) {
    long ran = call.duration(now);
    boolean isFirst = succeededAt >= patienceAt;
    boolean hung;
    if (isFirst || ran > patience + patience / 10 + JITTER) {
      // A timeout repeats. If callers wait longer and longer, the calls may only be long.
      hung = isFirst && ran > 2 * normal();
      patience = ran;
      patienceAt = now;
    } else {
      hung = call.began >= patienceAt && ran > patience / 2;
    }
    if (!hung || now - countedAt <= TOGETHER) {
      return false;
    }
    countedAt = now;
    return true;
  }

  private long normal() {
    return Math.max(longest, longestBefore);
  }
}

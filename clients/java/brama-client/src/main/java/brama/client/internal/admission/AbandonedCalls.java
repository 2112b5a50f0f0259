package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Stalls;
import java.util.concurrent.atomic.AtomicLong;

/**
 * Tells whether a cancelled call has hung, by the successes of this process. It needs no lock of
 * the gate. See "Abandoned calls" in docs/internals/mechanisms.md.
 */
final class AbandonedCalls {
  private static final long SHORTEST_HANG = 250 * MILLI;
  private static final long PERIOD = 600 * SECOND;

  /** Calls that are cancelled within this time count once. */
  private static final long TOGETHER = 50 * MILLI;

  /** A call that began so near to the last timed success need not read the clock. */
  private static final long NEAR = MILLI / 20;

  private final Stalls stalls;
  private final AtomicLong countedAt = new AtomicLong(-NEVER);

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

  /** {@code timeout} is that of the circuit, or {@code NEVER}. */
  boolean hasHung(CallState call, long timeout, long now) {
    long last = succeededAt;
    long normal = last == -NEVER ? timeout / 2 : Math.max(longest, longestBefore);
    return last <= call.began && call.duration(now) > Math.max(SHORTEST_HANG, 2 * normal);
  }

  /** Returns false if another abandoned call has just counted. */
  boolean takeTurn(long now) {
    long last = countedAt.get();
    return now - last > TOGETHER && countedAt.compareAndSet(last, now);
  }
}

package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.admission.ReportBuffer.Flush;
import brama.client.internal.admission.offline.RateWindow;
import brama.client.internal.admission.view.View;

/**
 * Sends the regular report early when this client's own failure rate reaches the threshold.
 *
 * <p>The cluster computes rates only from regular reports, which come about once per second.
 * Without this alarm, a dead dependency would get calls for longer than with a breaker in the
 * process. Needs the gate's lock. See "When to report" in docs/internals/protocol.md.
 */
final class RateAlarm {
  private static final long MIN_INTERVAL = 100 * MILLI;

  final RateWindow window = new RateWindow();

  /** When the gate's timer must fire an alarm that came too soon after the previous one. */
  long dueAt = NEVER;

  private final ReportBuffer buffer;
  private long quietUntil;

  RateAlarm(ReportBuffer buffer) {
    this.buffer = buffer;
  }

  void add(long count, boolean failed, View.Rules rules, long now) {
    if (window.add(count, failed, rules, now)) {
      dueAt = quietUntil;
      fireIfDue(now);
    }
  }

  void fireIfDue(long now) {
    if (now >= dueAt) {
      dueAt = NEVER;
      quietUntil = now + MIN_INTERVAL;
      buffer.flushEarly(Flush.REGULAR);
    }
  }

  void reset() {
    window.clear();
    quietUntil = 0;
  }
}

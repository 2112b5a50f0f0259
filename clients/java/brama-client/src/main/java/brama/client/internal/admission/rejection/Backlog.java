package brama.client.internal.admission.rejection;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;

/** Spreads the times to retry of shed calls: "Shedding" in protocol.md. Needs the gate's lock. */
public final class Backlog {
  /** The time to retry with older nodes, which send none. */
  private static final long DEFAULT_WAIT = 100 * Clock.MILLI;

  private long end = -Clock.NEVER;

  /** Returns the advice for one more rejected call. {@code rejection} is that of the view. */
  public long retryAt(Json rejection, long now) {
    long wait = Clock.millis(rejection, "retry_after_ms", DEFAULT_WAIT);
    long spacing = Clock.millis(rejection, "spacing_ms", 0);
    if (spacing <= 0) {
      return now + wait;
    }
    long start = end > now && end - now <= Clock.millis(rejection, "max_backlog_ms", 0) ? end : now;
    end = start + spacing;
    return start + Clock.between(0.5, 1.5, wait);
  }
}

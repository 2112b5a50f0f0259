package brama.client.internal.admission.rejection;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;

/**
 * Gives each call that load shedding rejects a different retry delay, as if the calls stood in a
 * queue. With equal delays, they would return together and be rejected again. Needs the gate's
 * lock. See "Shedding" in docs/internals/protocol.md.
 */
public final class Backlog {
  /** The basic wait if the node states none, as in a ramp. */
  private static final long DEFAULT_WAIT = 100 * Clock.MILLI;

  /** The next free place, as a time. The backlog is empty if that has passed. */
  private long end = -Clock.NEVER;

  /** Returns when one more call should retry. {@code rejection} is that field of the view. */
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

package brama.client.internal.admission.offline;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.State;
import org.jspecify.annotations.Nullable;

/**
 * The state of the in-process circuit breaker that protects the dependency while the cluster cannot
 * decide. {@code Decide} admits calls by it, and the parts of {@code Recorder} open and close it.
 * Needs the gate's lock. See "Offline" in docs/internals/protocol.md.
 */
public final class OfflineBreaker {
  public final RateWindow window = new RateWindow();

  public State state = State.CLOSED;

  public @Nullable String reason;

  /**
   * When the open breaker becomes half-open, or when another call may replace the running probe.
   */
  public long retryAt = NEVER;

  /** The ticket of the running probe. While it is set, no other call can be a probe. */
  public @Nullable Object probe;

  /** Is replaced at each change of the state, so that an earlier probe cannot close the breaker. */
  public Object period = new Object();

  /** Is replaced only when the breaker closes, however many probes fail. */
  public Object outage = new Object();

  /**
   * Whether a view, a hold or a suspension has opened it. {@link ShadowBreaker} then times probes.
   */
  public boolean inherited;

  public void open(@Nullable String why, long until) {
    enter(State.OPEN, why, until);
  }

  public void inherit(@Nullable String why, long until) {
    open(why, until);
    inherited = true;
  }

  public void close() {
    inherited = false;
    outage = new Object();
    enter(State.CLOSED, null, NEVER);
  }

  /** Lets the next call probe, if the open time is over or the running probe takes too long. */
  public void advance(long now) {
    if (now >= retryAt && state == State.HALF_OPEN) {
      freeSlot();
    } else if (now >= retryAt) {
      enter(State.HALF_OPEN, reason, NEVER);
    }
  }

  public void freeSlot() {
    probe = null;
    retryAt = NEVER;
  }

  private void enter(State next, @Nullable String why, long until) {
    state = next;
    reason = why;
    retryAt = until;
    probe = null;
    period = new Object();
    window.clear();
  }
}

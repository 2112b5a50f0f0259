package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.State;
import org.jspecify.annotations.Nullable;

/** Decides while the cluster cannot: "Offline" in protocol.md. */
public final class OfflineBreaker {
  final RateWindow window = new RateWindow();
  public State state = State.CLOSED;
  @Nullable String reason;

  /** When the open period ends, or the probe is given up. */
  public long retryAt = NEVER;

  /** The running probe, which has the only slot. */
  @Nullable Ticket probe;

  /** A token for the current state. Each change of the state replaces it. */
  Object period = new Object();

  /** A token for the current outage. It is replaced when the breaker closes. */
  Object outage = new Object();

  /** Whether a view, a hold or a suspension has opened the breaker, which has not closed since. */
  boolean inherited;

  public void open(@Nullable String why, long until) {
    enter(State.OPEN, why, until);
  }

  void inherit(@Nullable String why, long until) {
    open(why, until);
    inherited = true;
  }

  public void close() {
    inherited = false;
    outage = new Object();
    enter(State.CLOSED, null, NEVER);
  }

  void advance(long now) {
    if (now >= retryAt && state == State.HALF_OPEN) {
      freeSlot();
    } else if (now >= retryAt) {
      enter(State.HALF_OPEN, reason, NEVER);
    }
  }

  void freeSlot() {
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

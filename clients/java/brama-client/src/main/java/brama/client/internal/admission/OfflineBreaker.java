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

  /** The probe that has the place. */
  @Nullable Ticket probe;

  /** Stands for the time since the last change of the state. */
  Object period = new Object();

  /** Stands for the time since it has last closed. */
  Object outage = new Object();

  /** Whether a view, a hold or a suspension has opened it, and it has not closed since. */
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

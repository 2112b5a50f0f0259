package brama.client;

import static brama.client.Clock.NEVER;

import org.jspecify.annotations.Nullable;

/** Decides while the cluster cannot: "Offline" in protocol.md. */
final class OfflineBreaker {
  final RateWindow window = new RateWindow();
  State state = State.CLOSED;
  @Nullable String reason;

  /** When the open period ends, or the probe is given up. */
  long retryAt = NEVER;

  @Nullable Ticket probe;

  void open(@Nullable String why, long until) {
    enter(State.OPEN, why, until);
  }

  void close() {
    enter(State.CLOSED, null, NEVER);
  }

  void advance(long now) {
    if (now >= retryAt) {
      enter(State.HALF_OPEN, reason, NEVER);
    }
  }

  private void enter(State next, @Nullable String why, long until) {
    state = next;
    reason = why;
    retryAt = until;
    probe = null;
    window.clear();
  }
}

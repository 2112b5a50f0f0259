package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.State;
import org.jspecify.annotations.Nullable;

/**
 * The state of the breaker that decides without the cluster. {@link Decide} admits calls by it, and
 * {@link Recorder} opens and closes it. Needs the lock of the circuit's {@link Gate}.
 *
 * <p>Calls need a guard also while the cluster cannot decide. So each circuit can fall back on a
 * classic breaker in this process, the <i>offline breaker</i>. It also decides during a
 * <i>suspension</i>, in which the cluster tells this client to reject its own calls because only
 * they fail.
 *
 * <p>For example, with the built-in policy, 5 failures in a row open the breaker for 60 s. It is
 * then half-open, and admits one call as a <i>probe</i> of the dependency. A success of the probe
 * closes the breaker, and a failure opens it again. If the probe has not ended after 30 s, another
 * call may probe.
 *
 * <p>See "Offline" in docs/internals/protocol.md.
 */
public final class OfflineBreaker {
  final RateWindow window = new RateWindow();
  public State state = State.CLOSED;
  @Nullable String reason;

  /** When the open period ends, or the probe is given up. */
  public long retryAt = NEVER;

  /** The running probe. While it is set, no other call can be a probe. */
  @Nullable Ticket probe;

  /** Identifies the current state, so that a probe from an earlier one cannot close the breaker. */
  Object period = new Object();

  /**
   * Identifies the current outage, across failed probes. It is replaced when the breaker closes.
   */
  Object outage = new Object();

  /**
   * Whether something else than its own count has opened the breaker, such as the last known state
   * of the shared circuit. {@link OwnBreaker} then says how long it stays open after a failed
   * probe.
   */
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

  /** Makes room for a probe once the open period, or the time of the last probe, has passed. */
  void advance(long now) {
    if (now >= retryAt && state == State.HALF_OPEN) {
      freeSlot();
    } else if (now >= retryAt) {
      enter(State.HALF_OPEN, reason, NEVER);
    }
  }

  /** Lets another call be the probe. */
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

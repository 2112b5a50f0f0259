package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.State;
import org.jspecify.annotations.Nullable;

/**
 * The state of the breaker that decides without the cluster. {@link Decide} admits calls by it, and
 * {@link Recorder} opens and closes it. Needs the lock of the circuit's {@link Gate}, the object
 * that has this breaker.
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
  /** The recent calls and failures, for a policy that opens at a failure rate. */
  final RateWindow window = new RateWindow();

  public State state = State.CLOSED;

  /** Why the breaker has opened: usually the text of the last failure. */
  @Nullable String reason;

  /**
   * While the breaker is open, when it becomes half-open. While a probe runs, when another call may
   * probe in its place.
   */
  public long retryAt = NEVER;

  /** The running probe. While it is set, no other call can be a probe. */
  @Nullable Object probe;

  /**
   * A marker that is replaced at each change of the state. A probe remembers it. So a probe that
   * began before the last change cannot close the breaker.
   */
  Object period = new Object();

  /**
   * A marker that is replaced only when the breaker closes. So it stays the same for a whole
   * outage, however many probes fail.
   */
  Object outage = new Object();

  /**
   * Whether the breaker was opened from outside, and not by failures that it has counted. For
   * example, it begins open if the cluster's circuit was open when the client lost the cluster.
   * This process may then have had no failure at all. So after a failed probe, such a breaker can
   * stay open for less than the usual time. {@link OwnBreaker} computes how long.
   */
  boolean inherited;

  public void open(@Nullable String why, long until) {
    enter(State.OPEN, why, until);
  }

  /** Opens the breaker from outside: see {@link #inherited}. */
  void inherit(@Nullable String why, long until) {
    open(why, until);
    inherited = true;
  }

  public void close() {
    inherited = false;
    outage = new Object();
    enter(State.CLOSED, null, NEVER);
  }

  /** Lets the next call probe, if the open time is over or the running probe takes too long. */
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

package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.ClientBuilder.Unreachable;
import brama.client.Mode;
import brama.client.State;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import org.jspecify.annotations.Nullable;

/**
 * Says when the process should try its next call. Needs the lock of the circuit's {@link Gate}.
 *
 * <p>A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit
 * to close: only a call shows that the dependency is back, and a fleet that waits makes none. So
 * each pause ends after a time, or with a new <i>view</i> (a node's message about the circuit). The
 * circuit is then <i>ready</i>.
 *
 * <p>An open circuit rejects all calls, so its pause is the rest of the open period. A half-open
 * circuit admits some calls, and so does an adaptive circuit that has <i>stopped</i> the fleet
 * because its dependency is down. The process cannot know which calls will pass. So these circuits
 * are ready until they reject a call. That rejection begins a short pause, the <i>backoff</i>: its
 * time to retry, but at least 0.5 s and at most 5 s.
 *
 * <p>For example, a circuit that stays open for 40 s more is ready in 40 s. A stopped circuit is
 * ready now. If it then rejects a call with a time to retry of 3 s, it is ready in 3 s.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>mode: an operator's order to reject all calls of a circuit, or to admit all.
 *   <li>hold: calls wait for the cluster's answer, because this process has just reported failures
 *       that can open the circuit.
 *   <li>offline breaker: the breaker in this process that decides while the cluster cannot, or
 *       during a suspension.
 * </ul>
 *
 * <p>See "Readiness" in docs/internals/protocol.md.
 */
public final class Readiness {
  /** What an adapter needs, besides the snapshot, to show the pauses as states. */
  public enum Stage {
    /** The circuit is ready, and the snapshot says the rest. */
    READY,
    /** The circuit is not ready. */
    PAUSED,
    /** The circuit is ready only for a try: in a stop, or if a call must renew an open view. */
    TRYING
  }

  /** What the circuit was like at the rejection. The backoff ends when any of these changes. */
  private record Cause(Object period, Admit admit, Mode mode, boolean down) {}

  /** This is also the pause of an open view whose time has passed. */
  private static final long SHORTEST = SECOND / 2;

  /** This is also the stated pause if the real one has no end. */
  private static final long LONGEST = 5 * SECOND;

  /** The result of {@link #knownPause} if only a rejection shows that calls should pause. */
  private static final long UNKNOWN = -1;

  /** These run on the thread of the listeners after the stage has changed. They need no lock. */
  public final List<Runnable> listeners = new CopyOnWriteArrayList<>();

  private final Gate gate;
  private final Set<Runnable> waiters = new HashSet<>();

  /** Each waiter asks again at this time or earlier. */
  private long awaitedUntil;

  private @Nullable Cause cause;
  private long backoffEnd;
  private Stage announced = Stage.READY;

  Readiness(Gate gate) {
    this.gate = gate;
  }

  /** Returns the nanoseconds until the circuit is ready, or 0. It changes nothing. */
  public long readyIn(long now) {
    long pause = knownPause(now);
    if (pause != UNKNOWN) {
      return pause;
    }
    return cause != null && cause.equals(currentCause()) ? Math.max(backoffEnd - now, 0) : 0;
  }

  /**
   * Is {@link #readyIn}, and runs {@code wake} once if the circuit becomes ready sooner or the
   * client closes. {@code wake} runs with the lock, so it must not wait.
   */
  public long watch(Runnable wake, long now) {
    long pause = readyIn(now);
    if (pause > 0) {
      awaitedUntil = waiters.isEmpty() ? now + pause : Math.max(awaitedUntil, now + pause);
      waiters.add(wake);
    }
    return pause;
  }

  /** Returns whether {@code wake} was still waiting. */
  public boolean unwatch(Runnable wake) {
    return waiters.remove(wake);
  }

  public int countWaiters() {
    return waiters.size();
  }

  public Stage stage(long now) {
    View view = gate.view;
    if (readyIn(now) > 0) {
      return Stage.PAUSED;
    } else if (gate.breaker != null || gate.lane.open != null) {
      return Stage.READY;
    }
    boolean tries = view.admit == Admit.NONE ? now >= view.retryAt : view.down;
    return tries ? Stage.TRYING : Stage.READY;
  }

  /** Begins the backoff after a rejection, if the circuit is in a state that has one. */
  void onRejected(long retryAt, long now) {
    if (knownPause(now) == UNKNOWN) {
      cause = currentCause();
      backoffEnd = now + Math.min(Math.max(retryAt - now, SHORTEST), LONGEST);
    }
  }

  /**
   * Wakes the waiters and tells the listeners after a change of the gate. Returns when the time
   * alone can next change the stage.
   */
  long publish(long now) {
    if (cause != null && (now >= backoffEnd || !cause.equals(currentCause()))) {
      cause = null;
    }
    if (!waiters.isEmpty() && (gate.context.status.closed || now + readyIn(now) < awaitedUntil)) {
      waiters.forEach(Runnable::run);
      waiters.clear();
    }
    if (listeners.isEmpty()) {
      return NEVER;
    }
    Stage stage = stage(now);
    if (stage != announced) {
      announced = stage;
      listeners.forEach(listener -> gate.context.log.tell("a listener of " + gate.name, listener));
    }
    if (stage == Stage.PAUSED) {
      return now + readyIn(now);
    }
    return gate.view.admit == Admit.NONE && gate.view.retryAt > now ? gate.view.retryAt : NEVER;
  }

  /**
   * Returns the pause that the state of the circuit implies, or {@link #UNKNOWN}. It makes the
   * checks of {@link Decide#decide} in the same order, but admits and counts nothing.
   */
  private long knownPause(long now) {
    if (wouldAwaitView(now)) {
      return 0;
    }
    long pause = gate.breaker != null ? pauseOf(gate.breaker, now) : pauseOf(gate.view, now);
    // Only a call sends the request whose answer can end these rejections.
    boolean needsCall = now >= gate.unansweredAt || !gate.context.settings.stream;
    return pause > 0 && needsCall && !gate.isOffline(now) ? UNKNOWN : pause;
  }

  private boolean wouldAwaitView(long now) {
    ViewSource feed = gate.feed;
    if (feed == null
        || (gate.isOffline(now) && !gate.heard.isAwaited(now))
        || gate.heard.endsWaits(now)) {
      return false;
    }
    return gate.view.isMissing() ? gate.registration.wouldAwait(now) : now < feed.awaitUntil();
  }

  private long pauseOf(OfflineBreaker breaker, long now) {
    Unreachable choice = Decide.offlineChoice(gate);
    if (choice == Unreachable.REJECT) {
      return Decide.RETRY_OFFLINE;
    } else if (choice == Unreachable.ALLOW || breaker.state == State.CLOSED) {
      return 0;
    }
    return breaker.state == State.OPEN ? restUntil(breaker.retryAt, now) : UNKNOWN;
  }

  private long pauseOf(View view, long now) {
    if (gate.hold != null) {
      return 0;
    } else if (view.admit == Admit.NONE) {
      long end = view.mode == Mode.FORCED_OPEN ? view.modeUntil : view.retryAt;
      return now < end ? restUntil(end, now) : SHORTEST;
    }
    return view.admit == Admit.ASK || view.down ? UNKNOWN : 0;
  }

  private static long restUntil(long end, long now) {
    return end >= NEVER ? LONGEST : Math.max(end - now, 0);
  }

  private Cause currentCause() {
    View view = gate.view;
    return new Cause(gate.probes.period(), view.admit, view.mode, view.down);
  }
}

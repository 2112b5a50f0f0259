package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Mode;
import brama.client.State;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.base.OfflineChoice;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import org.jspecify.annotations.Nullable;

/**
 * Says when the process should try its next call. Needs the lock of the circuit's {@link Gate}, the
 * object that admits or rejects its calls.
 *
 * <p>A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit
 * to close. Only a call shows that the dependency is back, and if all consumers wait, nobody makes
 * that call. So each pause ends after a time, or with a new <i>view</i> (a node's message that says
 * what to do with the circuit's calls). The circuit is then <i>ready</i>: a call is worth trying,
 * although it can still be rejected.
 *
 * <p>The length of the pause depends on the circuit:
 *
 * <ul>
 *   <li>An open circuit rejects all calls, so the pause is the rest of its open period. A circuit
 *       that stays open for 40 s more is ready in 40 s.
 *   <li>A half-open circuit admits a few calls, and the process cannot know which. So it is ready
 *       until it rejects a call. That rejection begins a short pause, the <i>backoff</i>. The
 *       backoff lasts for the rejection's time to retry, but for at least 0.5 s and at most 5 s.
 *       After a rejection that says to retry in 3 s, the circuit is ready in 3 s.
 *   <li>In a <i>stop</i>, an adaptive circuit rejects nearly all calls because its dependency is
 *       down. It still admits a few, so it has the same backoff.
 *   <li>Any other circuit is ready, even if it rejects a part of the calls in an overload.
 * </ul>
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>mode: an operator's order that overrules a circuit, such as to reject all its calls or to
 *       admit all.
 *   <li>hold: a short time in which new calls wait for the cluster's answer, because this process
 *       has just reported enough failures to open the circuit.
 *   <li>offline breaker: a classic breaker in this process. It decides while the client cannot
 *       reach the cluster, and while the cluster has suspended this client because only its calls
 *       fail.
 * </ul>
 *
 * <p>See "Readiness" in docs/internals/protocol.md.
 */
public final class Readiness {
  /**
   * Whether a consumer should pause. The adapter for Resilience4j needs this to show a pause as an
   * open breaker, because the circuit's own state stays closed in a stop.
   */
  public enum Stage {
    /** The circuit is ready, and its ordinary state describes it. */
    READY,
    /** The circuit is not ready. */
    PAUSED,
    /**
     * The circuit is ready, but the call will probably be rejected. That is so in a stop. It is
     * also so if the view says open although its time has passed, and only a call fetches a new
     * view.
     */
    TRYING
  }

  /**
   * What the circuit was like at the rejection that began the backoff. The backoff ends when any of
   * these values changes.
   *
   * @param period a marker that changes when the circuit or its offline breaker changes its state
   * @param admit whether the view says to admit all calls or none, or to ask the cluster
   * @param mode the mode of the view
   * @param down whether the circuit is in a stop
   */
  private record Cause(Object period, Admit admit, Mode mode, boolean down) {}

  /**
   * The shortest backoff. It is also the pause if the open period is over, but the view that ends
   * it has not arrived yet.
   */
  private static final long SHORTEST = SECOND / 2;

  /**
   * The longest backoff. It is also the answer for a pause without an end, as in a mode that lasts
   * until an operator lifts it. The consumer then asks again after this time.
   */
  private static final long LONGEST = 5 * SECOND;

  /** The result of {@link #knownPause} if the state implies no pause, and the backoff applies. */
  private static final long UNKNOWN = -1;

  /**
   * Callbacks that run after the {@link Stage} has changed, on the client's thread for listeners.
   * The list can be changed without the lock.
   */
  public final List<Runnable> listeners = new CopyOnWriteArrayList<>();

  private final GateState gate;
  private final Lane lane;
  private final Probes probes;
  private final Registration registration;
  private final HeardMode heard;

  /** The callbacks from {@link #watch}. Each wakes one consumer that sleeps through a pause. */
  private final Set<Runnable> waiters = new HashSet<>();

  /**
   * The latest time at which a sleeping consumer wakes by itself. If the circuit will be ready
   * before that, all are woken.
   */
  private long awaitedUntil;

  /** What the circuit was like when the backoff began, or null without a backoff. */
  private @Nullable Cause cause;

  private long backoffEnd;

  /** The stage at the time when the listeners were last told. */
  private Stage announced = Stage.READY;

  Readiness(GateState gate, Lane lane, Probes probes, Registration registration, HeardMode heard) {
    this.gate = gate;
    this.lane = lane;
    this.probes = probes;
    this.registration = registration;
    this.heard = heard;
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
   * Returns the pause, as {@link #readyIn} does. If there is a pause, {@code wake} runs once as
   * soon as the pause gets shorter or the client closes. {@code wake} runs with the lock, so it
   * must not wait.
   */
  public long watch(Runnable wake, long now) {
    long pause = readyIn(now);
    if (pause > 0) {
      awaitedUntil = waiters.isEmpty() ? now + pause : Math.max(awaitedUntil, now + pause);
      waiters.add(wake);
    }
    return pause;
  }

  /** Removes a callback of {@link #watch}. Returns false if it is gone, as after it has run. */
  public boolean unwatch(Runnable wake) {
    return waiters.remove(wake);
  }

  public int countWaiters() {
    return waiters.size();
  }

  /** Returns the stage now. An open {@link Lane} is the fast path of a circuit that admits all. */
  public Stage stage(long now) {
    View view = gate.view;
    if (readyIn(now) > 0) {
      return Stage.PAUSED;
    } else if (gate.breaker != null || lane.open != null) {
      return Stage.READY;
    }
    // The view of an open circuit admits `NONE`, and `down` marks a stop.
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
   * Wakes the sleeping consumers and tells the listeners, after a change of the gate. Returns when
   * this method must run again, because the stage can then change without any other event.
   */
  long publish(long now) {
    // Forget a backoff whose cause has ended. It must not apply again if the same cause comes back.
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
   * Returns the pause that the state of the circuit implies, or {@link #UNKNOWN}. It looks at the
   * same things as the decision about a real call, in the same order: a missing view, the offline
   * breaker, a hold, and the view. But it admits and counts nothing.
   */
  private long knownPause(long now) {
    if (wouldAwaitView(now)) {
      return 0;
    }
    long pause = gate.breaker != null ? pauseOf(gate.breaker, now) : pauseOf(gate.view, now);
    // In two cases, only a call makes the client ask the cluster for news. One is that its requests
    // for permission to test the dependency get no answer. The other is that it has no stream, the
    // connection on which a node sends new views by itself. A long pause would then hide a
    // recovery, so the short backoff applies.
    boolean needsCall = now >= gate.unansweredAt || !gate.context.settings.stream;
    return pause > 0 && needsCall && !gate.isOffline(now) ? UNKNOWN : pause;
  }

  /** Returns whether a call would now wait for a view, instead of being decided at once. */
  private boolean wouldAwaitView(long now) {
    // The feed fetches views. Without one, or while the client is offline, no call waits. The
    // exception is that a node without a majority can still tell a mode (`isAwaited`). No call
    // waits either if such a mode already decides (`endsWaits`).
    ViewSource feed = gate.feed;
    if (feed == null || (gate.isOffline(now) && !heard.isAwaited(now)) || heard.endsWaits(now)) {
      return false;
    }
    // A view is missing while the cluster does not have the circuit. A call then waits for the
    // registration, which creates the circuit.
    return gate.view.isMissing() ? registration.wouldAwait(now) : now < feed.awaitUntil();
  }

  private long pauseOf(OfflineBreaker breaker, long now) {
    // The program can choose to reject or allow all calls without the cluster, in place of the
    // breaker.
    OfflineChoice choice = gate.offlineChoice();
    if (choice == OfflineChoice.REJECT) {
      return GateState.RETRY_OFFLINE;
    } else if (choice == OfflineChoice.ALLOW || breaker.state == State.CLOSED) {
      return 0;
    }
    return breaker.state == State.OPEN ? restUntil(breaker.retryAt, now) : UNKNOWN;
  }

  private long pauseOf(View view, long now) {
    // A hold usually ends within milliseconds, and calls wait for its end by themselves.
    if (gate.hold != null) {
      return 0;
    } else if (view.admit == Admit.NONE) {
      long end = view.mode == Mode.FORCED_OPEN ? view.modeUntil : view.retryAt;
      return now < end ? restUntil(end, now) : SHORTEST;
    }
    // A half-open circuit (`ASK`) and a stop (`down`) admit a few calls, so the backoff applies.
    return view.admit == Admit.ASK || view.down ? UNKNOWN : 0;
  }

  private static long restUntil(long end, long now) {
    return end >= NEVER ? LONGEST : Math.max(end - now, 0);
  }

  private Cause currentCause() {
    View view = gate.view;
    return new Cause(probes.period(), view.admit, view.mode, view.down);
  }
}

package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Mode;
import brama.client.State;
import brama.client.internal.admission.context.ViewSource;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.base.OfflineChoice;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import org.jspecify.annotations.Nullable;

/**
 * Tells a paused caller, such as a queue consumer, when to try its next call. It cannot simply wait
 * for the circuit to close, because only a call can show that the dependency is back. Needs the
 * gate's lock. See "Readiness" in docs/internals/protocol.md.
 */
public final class Readiness {
  /** Lets the adapter for Resilience4j show a pause, although a stop leaves the circuit closed. */
  public enum Stage {
    /** The circuit is ready, and its ordinary state describes it. */
    READY,
    PAUSED,
    /** The circuit is ready, but will probably reject the call, as in a stop. */
    TRYING
  }

  /** What the circuit was like when the backoff began. Any change ends the backoff. */
  private record Cause(Object period, Admit admit, Mode mode, boolean down) {}

  /** The shortest backoff, and the pause while the view that ends an open period is late. */
  private static final long SHORTEST = SECOND / 2;

  /** The longest backoff, and the answer for a pause without an end. */
  private static final long LONGEST = 5 * SECOND;

  /** The result of {@link #knownPause} if the state implies no pause, and the backoff applies. */
  private static final long UNKNOWN = -1;

  /** Run on the thread of the listeners after the stage has changed. The list needs no lock. */
  public final List<Runnable> listeners = new CopyOnWriteArrayList<>();

  private final GateState gate;
  private final Lane lane;
  private final Probes probes;
  private final Registration registration;
  private final LastKnownMode lastKnownMode;

  /** The callbacks from {@link #watch}. Each wakes one consumer that sleeps through a pause. */
  private final Set<Runnable> waiters = new HashSet<>();

  /** When the last waiter wakes by itself. If the circuit is ready sooner, all are woken. */
  private long awaitedUntil;

  /** What the circuit was like when the backoff began, or null without a backoff. */
  private @Nullable Cause cause;

  private long backoffEnd;

  private Stage announced = Stage.READY;

  Readiness(
      GateState gate,
      Lane lane,
      Probes probes,
      Registration registration,
      LastKnownMode lastKnownMode) {
    this.gate = gate;
    this.lane = lane;
    this.probes = probes;
    this.registration = registration;
    this.lastKnownMode = lastKnownMode;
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
   * Is {@link #readyIn}. During a pause, {@code wake} runs once if that gets shorter or the client
   * closes. It runs with the lock, so it must not wait.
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

  public Stage stage(long now) {
    View view = gate.view;
    if (readyIn(now) > 0) {
      return Stage.PAUSED;
    } else if (gate.breaker != null || lane.open != null) {
      return Stage.READY;
    }
    boolean tries = view.admit == Admit.NONE ? now >= view.retryAt : view.down;
    return tries ? Stage.TRYING : Stage.READY;
  }

  void onRejected(long retryAt, long now) {
    if (knownPause(now) == UNKNOWN) {
      cause = currentCause();
      backoffEnd = now + Math.min(Math.max(retryAt - now, SHORTEST), LONGEST);
    }
  }

  /** Wakes the waiters and tells the listeners. Returns when it must run again. */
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

  /** Returns the pause that the state implies, by the checks of {@link Decide} in their order. */
  private long knownPause(long now) {
    if (wouldAwaitView(now)) {
      return 0;
    }
    long pause = gate.breaker != null ? pauseOf(gate.breaker, now) : pauseOf(gate.view, now);
    // Without a stream or without answers for permits, only a call asks the cluster for news. A
    // long pause would then hide a recovery.
    boolean needsCall = now >= gate.unansweredAt || !gate.context.settings.stream;
    return pause > 0 && needsCall && !gate.isOffline(now) ? UNKNOWN : pause;
  }

  private boolean wouldAwaitView(long now) {
    ViewSource feed = gate.feed;
    if (feed == null
        || (gate.isOffline(now) && !lastKnownMode.isAwaited(now))
        || lastKnownMode.endsWaits(now)) {
      return false;
    }
    return gate.view.isMissing() ? registration.wouldAwait(now) : now < feed.awaitUntil();
  }

  private long pauseOf(OfflineBreaker breaker, long now) {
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

package brama.resilience4j;

import static java.util.Objects.requireNonNullElse;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Mode;
import brama.client.Snapshot;
import brama.client.internal.admission.Readiness.Stage;
import brama.client.internal.api.Guard;
import brama.client.internal.api.Guard.Reading;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.StateTransition;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnStateTransitionEvent;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/**
 * Follows the state of a circuit, and publishes its transitions.
 *
 * <p>A breaker of Resilience4j stands in while the cluster cannot decide. The client has an offline
 * breaker too, but that knows neither windows of calls nor slow calls. With it, a service with few
 * calls would lose the protection that it had before it shared its breakers.
 */
final class Tracker {
  private record Report(long began) {}

  private static final Duration VERDICT_TIMEOUT = Duration.ofMillis(500);

  /** Counts the commands that open the circuit only to make it half-open. */
  final AtomicInteger halfOpening = new AtomicInteger();

  private final String name;
  private final CircuitBreakerConfig rules;
  private final BramaClient client;
  private final Circuit circuit;

  /** The source of the pauses. Null if the breaker shows only the state that decides. */
  private final @Nullable Guard pauses;

  private final boolean standsInOffline;
  private final Events events;
  private final Probes probes;
  private final LongSupplier nanoTime;
  private final ReentrantLock lock = new ReentrantLock();
  private volatile Phase phase;
  private volatile boolean awaitsFirstView = true;
  private volatile boolean hasCalls;

  /** The last report that can change the state, until somebody has waited for it. */
  private final AtomicReference<@Nullable Report> report = new AtomicReference<>();

  /** The circuit at the last command that only this process obeys. Guarded by the lock. */
  private @Nullable Snapshot overridden;

  /** The last state that came from the cluster. Guarded by the lock. */
  private State fleetState = State.CLOSED;

  /** The circuit at the last update. Guarded by the lock. */
  private Snapshot lastSnapshot;

  Tracker(
      CircuitBreakerConfig config,
      BramaClient client,
      Circuit circuit,
      @Nullable Guard pauses,
      boolean standsInOffline,
      Events events,
      Probes probes,
      LongSupplier nanoTime) {
    this.name = circuit.name().identifier();
    this.rules = Configs.rulesOf(config);
    this.client = client;
    this.circuit = circuit;
    this.pauses = pauses;
    this.standsInOffline = standsInOffline;
    this.events = events;
    this.probes = probes;
    this.nanoTime = nanoTime;
    lastSnapshot = circuit.snapshot();
    phase = new Phase(State.CLOSED, State.CLOSED, newMeter(State.CLOSED), null);
  }

  /** Returns the phase of this moment, and publishes what has changed. */
  Phase current() {
    Phase known = phase;
    Reading now = read();
    if (known.standIn() == null
        && now.snapshot().shared()
        && known.state() == stateOf(now.snapshot())
        && known.shown() == toShow(known, now.stage())) {
      return known;
    }
    return refresh();
  }

  /** Is {@link #current}, but also sees an update that another thread has not finished. */
  Phase refresh() {
    return update(() -> {});
  }

  /** Publishes the hold that has begun in {@code meter}, and later its end. */
  void onHold(Meter meter) {
    if (pauses != null) {
      pauses.after(meter.restOfHold(), this::refresh);
      current();
    }
  }

  private Reading read() {
    return pauses == null ? new Reading(circuit.snapshot(), Stage.READY) : pauses.read();
  }

  /** Reports calls after which a breaker of this process could have another state. */
  void askForVerdict() {
    report.set(new Report(System.nanoTime()));
    circuit.reportNow();
  }

  /** Is {@link #current}, but lets a thread that may wait see the effect of such a report. */
  Phase afterVerdict() {
    Report last = report.get();
    if (last != null && !EventLoops.isCurrent() && !events.isInConsumer()) {
      Duration left = VERDICT_TIMEOUT.minusNanos(System.nanoTime() - last.began());
      if (!left.isNegative() && circuit.snapshot().shared()) {
        client.flush(left);
      }
      report.compareAndSet(last, null);
    }
    return current();
  }

  void noteCall() {
    if (!hasCalls) {
      hasCalls = true;
    }
  }

  /** Returns whether a call should go to the client, which waits a moment for the fleet's state. */
  boolean awaitsFirstView() {
    return awaitsFirstView;
  }

  /** Lets the stand-in decide from now on, if the view has not come. */
  void firstViewIsDue() {
    if (awaitsFirstView) {
      awaitsFirstView = false;
    }
  }

  /** Returns whether the cluster is known not to answer. */
  boolean isAway() {
    return !awaitsFirstView && !circuit.snapshot().shared() && !client.health().connected();
  }

  /** Notes that the fleet has obeyed a command. */
  void obeyed(State target) {
    update(
        () -> {
          overridden = null;
          renew(target, phase.standIn());
        });
  }

  /** Is {@link #override}, except that a new breaker is closed already, and follows the fleet. */
  void keepLocal(State target, Consumer<CircuitBreaker> command) {
    if (target != State.CLOSED || hasCalls) {
      override(target, command);
    } else {
      update(
          () -> {
            overridden = null;
            phase = new Phase(phase.state(), phase.shown(), phase.meter(), null);
          });
    }
  }

  /** Applies a command to this process alone. */
  void override(State target, Consumer<CircuitBreaker> command) {
    update(
        () -> {
          Snapshot snapshot = circuit.snapshot();
          CircuitBreaker standIn = phase.standIn() == null ? newStandIn(snapshot) : phase.standIn();
          command.accept(standIn);
          overridden = snapshot;
          firstViewIsDue();
          renew(target, standIn);
        });
  }

  /** A transition to the present state has no event, but empties the metrics. */
  private void renew(State target, @Nullable CircuitBreaker standIn) {
    boolean again = phase.state() == target && target != State.OPEN;
    phase =
        new Phase(phase.state(), phase.shown(), again ? newMeter(target) : phase.meter(), standIn);
  }

  /** Runs {@code change} so that no other thread sees its steps, and publishes the result. */
  private Phase update(Runnable change) {
    if (lock.isHeldByCurrentThread()) {
      return phase; // The stand-in announces a step of a change.
    }
    Phase next;
    lock.lock();
    try {
      change.run();
      Reading now = read();
      next = show(advance(now.snapshot()), now);
      phase = next;
    } finally {
      lock.unlock();
    }
    events.drain();
    return next;
  }

  /** Moves the state that decides. The result still has the old shown state. */
  private Phase advance(Snapshot snapshot) {
    if (snapshot.shared()) {
      fleetState = stateOf(snapshot);
      firstViewIsDue();
    }
    CircuitBreaker standIn = phase.standIn();
    // The first view is no change of the fleet, so it does not end an opening.
    if (standIn != null
        && overridden != null
        && overridden.generation() == 0
        && standIn.getState() != State.CLOSED) {
      overridden = snapshot;
    }
    if (standIn != null && overridden != null && hasEnded(overridden, standIn, snapshot)) {
      overridden = null;
    }
    if (overridden == null && !isOffline(snapshot)) {
      standIn = null;
    } else if (standIn == null) {
      standIn = newStandIn(snapshot);
    }
    State target = standIn == null ? stateOf(snapshot) : standIn.getState();
    if (target == State.OPEN && halfOpening.get() > 0) {
      target = phase.state();
    }
    State state = phase.state();
    Meter meter = phase.meter();
    while (state != target) {
      State step = ShownState.stepTowards(target, state);
      if (state == State.HALF_OPEN) {
        probes.clear();
      }
      if (step == State.CLOSED) {
        probes.onClosed();
      }
      // An open breaker shows the calls that opened it.
      meter = step == State.OPEN ? meter : newMeter(step);
      state = step;
    }
    return new Phase(state, phase.shown(), meter, standIn);
  }

  /** Moves the shown state, and queues its transitions. */
  private Phase show(Phase next, Reading now) {
    State target = toShow(next, now.stage());
    State shown = next.shown();
    boolean leaps = pauses != null && ShownState.leaps(lastSnapshot, now.snapshot());
    lastSnapshot = now.snapshot();
    boolean endsPause =
        target == State.CLOSED && (shown != phase.state() || (leaps && shown == State.OPEN));
    while (shown != target) {
      // Resilience4j goes from OPEN to CLOSED only by a command, so many listeners miss that leap.
      State step =
          endsPause && shown == State.OPEN
              ? State.HALF_OPEN
              : ShownState.stepTowards(target, shown);
      events.enqueue(
          new CircuitBreakerOnStateTransitionEvent(
              name, StateTransition.transitionBetween(name, shown, step)));
      shown = step;
    }
    // A recovery empties the metrics, unless they decide about the holds at the own threshold.
    Meter meter = endsPause && !standsInOffline ? newMeter(State.CLOSED) : next.meter();
    return new Phase(next.state(), shown, meter, next.standIn());
  }

  private State toShow(Phase known, Stage stage) {
    if (pauses == null || known.standIn() != null) {
      return known.state();
    }
    State target = ShownState.of(known.state(), known.shown(), stage, known.meter());
    return target == State.OPEN && halfOpening.get() > 0 ? known.shown() : target;
  }

  /** A connected client that decides alone is suspended, and must make its probes. */
  private boolean isOffline(Snapshot snapshot) {
    return standsInOffline
        && !snapshot.shared()
        && snapshot.mode() == Mode.NORMAL
        && (snapshot.generation() == 0 || !client.health().connected());
  }

  private static boolean hasEnded(Snapshot overridden, CircuitBreaker standIn, Snapshot now) {
    State own = standIn.getState();
    return now.shared()
        && !Phase.isMode(own)
        && (now.generation() != overridden.generation()
            || now.mode() != overridden.mode()
            || (own == State.CLOSED && stateOf(now) == State.CLOSED));
  }

  private CircuitBreaker newStandIn(Snapshot snapshot) {
    CircuitBreaker standIn = CircuitBreaker.of(name, rules);
    // The client opens by itself if a run of failures gets no answer. The rules may not.
    boolean wasClosed = fleetState == State.CLOSED;
    switch (wasClosed && !snapshot.shared() ? State.CLOSED : stateOf(snapshot)) {
      case CLOSED -> {
        if (wasClosed) {
          phase.meter().replayTo(standIn);
        }
      }
      case OPEN ->
          standIn.transitionToOpenStateFor(
              requireNonNullElse(snapshot.retryAfter(), Policies.LONGEST));
      case HALF_OPEN -> {
        standIn.transitionToOpenState();
        standIn.transitionToHalfOpenState();
      }
      case DISABLED -> standIn.transitionToDisabledState();
      case FORCED_OPEN -> standIn.transitionToForcedOpenState();
      case METRICS_ONLY -> standIn.transitionToMetricsOnlyState();
    }
    standIn.getEventPublisher().onStateTransition(event -> current());
    return standIn;
  }

  private Meter newMeter(State state) {
    return new Meter(name, rules, state, this::exceeded, nanoTime);
  }

  /** A breaker of this process would open now, so its calls must not wait for the next report. */
  private void exceeded(CircuitBreakerEvent event) {
    State state = phase.state();
    if (state == State.CLOSED || state == State.METRICS_ONLY) {
      events.publish(event);
      circuit.reportNow();
    }
  }

  private static State stateOf(Snapshot snapshot) {
    return switch (snapshot.mode()) {
      case FORCED_OPEN -> State.FORCED_OPEN;
      case FORCED_CLOSED -> State.DISABLED;
      case METRICS_ONLY -> State.METRICS_ONLY;
      case NORMAL ->
          switch (snapshot.state()) {
            case CLOSED -> State.CLOSED;
            case OPEN -> State.OPEN;
            case HALF_OPEN -> State.HALF_OPEN;
          };
    };
  }
}

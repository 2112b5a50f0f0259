package brama.resilience4j;

import brama.client.Admission;
import brama.client.Call;
import brama.client.Circuit;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Decides about the calls of a breaker. It never lets an event loop wait. */
final class Gate {
  /** The answer to a caller. It has a call if the client has admitted it. */
  record Decision(boolean admitted, @Nullable Call call) {
    static final Decision ADMITTED = new Decision(true, null);
    static final Decision REJECTED = new Decision(false, null);

    /** Runs the guarded work, so that the calls inside it share its place or its permit. */
    <T extends @Nullable Object, E extends Throwable> T run(Circuit.Work<T, E> work) throws E {
      return call == null ? work.call() : call.inside(work);
    }
  }

  private final Circuit circuit;
  private final Tracker tracker;
  private final Probes probes;

  Gate(Circuit circuit, Tracker tracker, Probes probes) {
    this.circuit = circuit;
    this.tracker = tracker;
    this.probes = probes;
  }

  /** Waits for the cluster as the client does, except on an event loop. */
  Decision decide() {
    Phase phase = tracker.current();
    Decision own = inProcess(phase);
    if (own != null) {
      return own;
    } else if (!EventLoops.isCurrent()) {
      return of(circuit.admit());
    }
    // The offline breaker of the client closes only with a probe of its own.
    if (phase.state() == State.HALF_OPEN && (circuit.snapshot().shared() || !probes.isIdle())) {
      Call probe = probes.admit(phase.meter().reachesThreshold(), this::withoutPermit);
      return probe == null ? withoutPlace() : new Decision(true, probe);
    }
    return of(circuit.admitNow());
  }

  /** Never blocks or fails. A thread of the client can complete the future. */
  CompletableFuture<Decision> decideAsync() {
    Decision own = inProcess(tracker.current());
    return own == null
        ? circuit.admitAsync().thenApply(this::of)
        : CompletableFuture.completedFuture(own);
  }

  /** Gives up a call that is not made, or has no outcome. */
  void abandon(Decision decision) {
    if (decision.call() != null) {
      probes.abandon(decision.call());
    }
  }

  /** Returns null if the client decides. */
  private @Nullable Decision inProcess(Phase phase) {
    tracker.noteCall();
    CircuitBreaker standIn = phase.standIn();
    if (standIn != null) {
      if (tracker.awaitsFirstView()) {
        return null;
      }
      return standIn.tryAcquirePermission() ? Decision.ADMITTED : reject();
    } else if (phase.state() == State.HALF_OPEN) {
      Call inner = probes.admitNested(this::withoutPermit);
      return inner != null ? new Decision(true, inner) : probes.isFull() ? withoutPlace() : null;
    }
    return phase.state() == State.CLOSED && phase.meter().holds() ? reject() : null;
  }

  /** A half-open circuit counts such a call like a probe. */
  private Call withoutPermit() {
    return circuit.pastCall(Duration.ZERO);
  }

  private Decision withoutPlace() {
    Call sibling = probes.admitSibling(this::withoutPermit);
    return sibling == null ? reject() : new Decision(true, sibling);
  }

  private Decision reject() {
    circuit.countRejected();
    return Decision.REJECTED;
  }

  private Decision of(Admission admission) {
    tracker.firstViewIsDue();
    if (!(admission instanceof Call call)) {
      return Decision.REJECTED;
    } else if (call.isProbe()) {
      probes.add(call);
    }
    return new Decision(true, call);
  }
}

package brama.resilience4j;

import brama.client.Admission;
import brama.client.Call;
import brama.client.Circuit;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import java.util.concurrent.CompletableFuture;
import org.jspecify.annotations.Nullable;

/** Decides about the calls of a breaker. It never lets an event loop wait. */
final class Gate {
  /** The answer to a caller. It has a call if the client has admitted it. */
  record Decision(boolean admitted, @Nullable Call call) {
    static final Decision ADMITTED = new Decision(true, null);
    static final Decision REJECTED = new Decision(false, null);

    /** Gives up a call that is not made. */
    void abandon() {
      if (call != null) {
        call.forget();
      }
    }
  }

  private final Circuit circuit;
  private final Tracker tracker;
  private final Probes probes;
  private final int mostProbes;

  Gate(Circuit circuit, Tracker tracker, Probes probes, int mostProbes) {
    this.circuit = circuit;
    this.tracker = tracker;
    this.probes = probes;
    this.mostProbes = mostProbes;
  }

  /** Waits for the cluster as the client does, except on an event loop. */
  Decision decide() {
    Phase phase = tracker.current();
    Decision own = byStandIn(phase);
    if (own != null) {
      return own;
    }
    if (!EventLoops.isCurrent()) {
      return of(circuit.admit());
    }
    if (phase.state() == State.HALF_OPEN
        && circuit.snapshot().shared()
        && probes.admitsRareCall(mostProbes)) {
      probes.add(null);
      return Decision.ADMITTED;
    }
    return of(circuit.admitNow());
  }

  /** Never blocks or fails. A thread of the client can complete the future. */
  CompletableFuture<Decision> decideAsync() {
    Decision own = byStandIn(tracker.current());
    return own == null
        ? circuit.admitAsync().thenApply(this::of)
        : CompletableFuture.completedFuture(own);
  }

  private @Nullable Decision byStandIn(Phase phase) {
    CircuitBreaker standIn = phase.standIn();
    if (standIn == null || tracker.awaitsFirstView()) {
      return null;
    }
    if (standIn.tryAcquirePermission()) {
      return Decision.ADMITTED;
    }
    circuit.countRejected();
    return Decision.REJECTED;
  }

  private Decision of(Admission admission) {
    tracker.firstViewIsDue();
    return admission instanceof Call call ? new Decision(true, call) : Decision.REJECTED;
  }
}

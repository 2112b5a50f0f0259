package brama.resilience4j;

import brama.client.Admission;
import brama.client.Call;
import brama.client.Circuit;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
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
      CompletableFuture<Boolean> probe = awaitedProbe(own, phase);
      return probe != null && !EventLoops.isCurrent() && await(probe) ? decide() : counted(own);
    } else if (!EventLoops.isCurrent()) {
      return of(circuit.admit());
    }
    // The offline breaker of the client closes only with a probe of its own.
    if (phase.state() == State.HALF_OPEN && (circuit.snapshot().shared() || !probes.isIdle())) {
      Call probe = probes.admit(phase.meter().reachesThreshold(), this::withoutPermit);
      return probe == null ? counted(withoutPlace()) : new Decision(true, probe);
    }
    return of(circuit.admitNow());
  }

  /** Never blocks or fails. Another thread can complete the future. */
  CompletableFuture<Decision> decideAsync() {
    Phase phase = tracker.current();
    Decision own = inProcess(phase);
    if (own == null) {
      return circuit.admitAsync().thenApply(this::of);
    }
    CompletableFuture<Boolean> probe = awaitedProbe(own, phase);
    return probe == null
        ? CompletableFuture.completedFuture(counted(own))
        : probe.thenComposeAsync(ended -> decideAsync());
  }

  /** Gives up a call that is not made, or has no outcome. */
  void abandon(Decision decision) {
    if (decision.call() != null) {
      CircuitBreaker standIn =
          probes.hasPlace(decision.call()) ? tracker.current().standIn() : null;
      if (standIn != null) {
        standIn.releasePermission();
      }
      probes.abandon(decision.call());
    }
  }

  /** Returns null if the client decides. A rejection is not counted yet. */
  private @Nullable Decision inProcess(Phase phase) {
    tracker.noteCall();
    CircuitBreaker standIn = phase.standIn();
    if (standIn != null) {
      if (tracker.awaitsFirstView()) {
        return null;
      }
      return byStandIn(standIn);
    } else if (phase.state() == State.HALF_OPEN) {
      Call inner = probes.admitNested(this::withoutPermit);
      return inner != null ? new Decision(true, inner) : probes.isFull() ? withoutPlace() : null;
    }
    return phase.state() == State.CLOSED && phase.meter().holds() ? Decision.REJECTED : null;
  }

  /** Resilience4j alone would never close if each rejection cancels its probes. */
  private Decision byStandIn(CircuitBreaker standIn) {
    boolean admitted = standIn.tryAcquirePermission();
    if (standIn.getState() != State.HALF_OPEN) {
      return admitted ? Decision.ADMITTED : Decision.REJECTED;
    } else if (!admitted) {
      return withoutPlace();
    }
    Call probe = withoutPermit();
    probes.add(probe);
    return new Decision(true, probe);
  }

  /** Returns the end of the stand-in's probe that this rejection would cancel, or null. */
  private @Nullable CompletableFuture<Boolean> awaitedProbe(Decision own, Phase phase) {
    return own.admitted() || phase.standIn() == null || phase.state() != State.HALF_OPEN
        ? null
        : probes.detainSibling();
  }

  /** Returns whether the probe has ended. An interrupt ends the wait, and stays set. */
  private static boolean await(CompletableFuture<Boolean> probe) {
    try {
      return probe.get();
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      return false;
    } catch (ExecutionException impossible) {
      throw new IllegalStateException("the end of a probe cannot fail", impossible);
    }
  }

  /** A half-open circuit counts such a call like a probe. */
  private Call withoutPermit() {
    return circuit.pastCall(Duration.ZERO);
  }

  private Decision withoutPlace() {
    Call sibling = probes.admitSibling(this::withoutPermit);
    return sibling == null ? Decision.REJECTED : new Decision(true, sibling);
  }

  private Decision counted(Decision own) {
    if (!own.admitted()) {
      circuit.countRejected();
    }
    return own;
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

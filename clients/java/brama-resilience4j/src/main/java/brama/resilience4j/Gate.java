package brama.resilience4j;

import brama.client.Admission;
import brama.client.Call;
import brama.client.Circuit;
import brama.client.internal.api.Guard;
import brama.resilience4j.Decision.Wait;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import org.jspecify.annotations.Nullable;

/** Decides about the calls of a breaker. It never lets an event loop wait. */
record Gate(Circuit circuit, Tracker tracker, Probes probes) {
  /**
   * Waits for the cluster as the client does, except on an event loop.
   *
   * @param keepsCall whether the caller keeps the client's call. If not, it may get none
   */
  Decision decide(boolean keepsCall) {
    return decideAfter(null, keepsCall);
  }

  private Decision decideAfter(@Nullable Wait last, boolean keepsCall) {
    Phase phase = tracker.current();
    Decision own = inProcess(phase, last, false);
    if (own != null) {
      Wait wait = own.pending();
      return wait != null && await(wait) ? decideAfter(wait, keepsCall) : counted(own);
    } else if (!keepsCall && circuit instanceof Guard guard && guard.admitsUnseen()) {
      tracker.firstViewIsDue();
      return Decision.ADMITTED;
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
    return decideAsyncAfter(null);
  }

  private CompletableFuture<Decision> decideAsyncAfter(@Nullable Wait last) {
    Decision own = inProcess(tracker.current(), last, true);
    if (own == null) {
      return circuit.admitAsync().thenApply(this::of);
    }
    Wait wait = own.pending();
    return wait == null
        ? CompletableFuture.completedFuture(counted(own))
        : wait.end().thenComposeAsync(ended -> decideAsyncAfter(wait));
  }

  /** Gives up a call that is not made, or has no outcome. */
  void abandon(Decision decision) {
    if (decision.call() != null) {
      CircuitBreaker standIn = probes.hasSlot(decision.call()) ? tracker.current().standIn() : null;
      if (standIn != null) {
        standIn.releasePermission();
      }
      probes.abandon(decision.call());
    }
  }

  /** Returns null if the client decides. A rejection is not counted yet. */
  private @Nullable Decision inProcess(Phase phase, @Nullable Wait last, boolean isAsync) {
    tracker.noteCall();
    CircuitBreaker standIn = phase.standIn();
    if (standIn != null) {
      if (tracker.awaitsFirstView()) {
        return null;
      }
      return byStandIn(standIn, last, isAsync);
    } else if (phase.state() == State.HALF_OPEN) {
      Call inner = probes.admitNested(this::withoutPermit);
      return inner != null ? new Decision(true, inner) : probes.isFull() ? withoutPlace() : null;
    }
    return phase.state() == State.CLOSED && phase.meter().holds() ? Decision.REJECTED : null;
  }

  /** Resilience4j alone would never close if each rejection cancels its probes. */
  private Decision byStandIn(CircuitBreaker standIn, @Nullable Wait last, boolean isAsync) {
    boolean admitted = standIn.tryAcquirePermission();
    if (standIn.getState() != State.HALF_OPEN) {
      return admitted ? Decision.ADMITTED : Decision.REJECTED;
    } else if (!admitted) {
      return probes.decideSibling(last, isAsync || !EventLoops.isCurrent(), this::withoutPermit);
    }
    Call probe = withoutPermit();
    probes.add(probe, last != null);
    return new Decision(true, probe);
  }

  /** Returns false after an interrupt, which stays set. */
  private static boolean await(Wait wait) {
    try {
      wait.end().get();
      return true;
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
    return probes.decideSibling(null, false, this::withoutPermit);
  }

  private Decision counted(Decision own) {
    if (own.admitted()) {
      return own;
    }
    circuit.countRejected();
    return Decision.REJECTED;
  }

  private Decision of(Admission admission) {
    tracker.firstViewIsDue();
    if (!(admission instanceof Call call)) {
      return Decision.REJECTED;
    } else if (call.isProbe()) {
      probes.add(call, false);
    }
    return new Decision(true, call);
  }
}

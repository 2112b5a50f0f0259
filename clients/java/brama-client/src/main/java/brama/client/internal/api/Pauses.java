package brama.client.internal.api;

import brama.client.Circuit;
import brama.client.Snapshot;
import brama.client.Subscription;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Readiness.Stage;
import brama.client.internal.session.ClientRuntime;
import org.jspecify.annotations.Nullable;

/**
 * Tells an adapter when callers should pause because the circuit would reject their calls. A
 * snapshot does not show that, since a circuit that is not open can reject calls too.
 */
public final class Pauses {
  /** What holds for a circuit at one moment. */
  public record Reading(Snapshot snapshot, Stage stage) {}

  private final Guard guard;
  private final Gate gate;
  private final ClientRuntime runtime;

  Pauses(Guard guard, Gate gate, ClientRuntime runtime) {
    this.guard = guard;
    this.gate = gate;
    this.runtime = runtime;
  }

  /** Returns null if the program has its own implementation of the circuit. */
  public static @Nullable Pauses of(Circuit circuit) {
    return circuit instanceof Guard guard ? guard.pauses() : null;
  }

  /** Never blocks, and takes no lock while the circuit is healthy. */
  public Reading read() {
    Snapshot healthy = guard.laneSnapshot();
    if (healthy != null) {
      return new Reading(healthy, Stage.READY);
    }
    long now = runtime.stalls.now();
    return gate.get(now, () -> new Reading(gate.snapshot(now), gate.readiness.stage(now)));
  }

  /** Runs {@code listener} on the thread of the listeners after each change of the stage. */
  public Subscription onChange(Runnable listener) {
    gate.readiness.listeners.add(listener);
    gate.refresh();
    return () -> gate.readiness.listeners.remove(listener);
  }

  /** Runs {@code listener} on the thread of the listeners after so many nanoseconds. */
  public void after(long delay, Runnable listener) {
    runtime.threads.after(delay, () -> runtime.log.tell("a listener of " + gate.name, listener));
  }
}

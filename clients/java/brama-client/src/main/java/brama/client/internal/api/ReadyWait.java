package brama.client.internal.api;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.base.Signal;
import brama.client.internal.session.ClientRuntime;
import java.lang.ref.Reference;
import java.util.concurrent.CompletableFuture;

/**
 * Waits until a circuit is ready for the next call, either by blocking or with a future. It uses at
 * most one timer, and removes its listener when the wait ends.
 */
final class ReadyWait {
  private final Gate gate;
  private final ClientRuntime runtime;

  /** Keeps the client from forgetting the gate during the wait. */
  private final Handle handle;

  private final long deadline;

  ReadyWait(Gate gate, ClientRuntime runtime, Handle handle, long timeout) {
    this.gate = gate;
    this.runtime = runtime;
    this.handle = handle;
    deadline = runtime.stalls.now() + timeout;
  }

  /** Returns whether the circuit is ready. */
  boolean await() throws InterruptedException {
    var woken = new Signal();
    Runnable wake = woken::raise;
    try {
      while (true) {
        long now = runtime.stalls.now();
        long pause = watch(wake, now);
        if (pause == 0 || hasEnded(now)) {
          return pause == 0;
        } else if (!woken.await(Math.min(now + pause, deadline)) && Thread.interrupted()) {
          throw new InterruptedException("the wait for the circuit " + gate.name + " has ended");
        }
      }
    } finally {
      unwatch(wake);
    }
  }

  /** Is {@link #await} without blocking. The wait ends with its future, whoever ends that. */
  CompletableFuture<Boolean> start() {
    var round = new Rounds();
    Stages.whenDone(round.result, (ready, error) -> round.woken.complete(true));
    round.ask();
    return round.result;
  }

  /** Each round asks once, and then sleeps until its timer, the gate or the result wakes it. */
  private final class Rounds {
    final CompletableFuture<Boolean> result = new CompletableFuture<>();
    volatile CompletableFuture<Boolean> woken = new CompletableFuture<>();

    void ask() {
      var current = new CompletableFuture<Boolean>();
      woken = current;
      if (result.isDone()) {
        return;
      }
      Runnable wake = () -> current.complete(true);
      long now = runtime.stalls.now();
      long pause = watch(wake, now);
      if (pause == 0 || hasEnded(now)) {
        unwatch(wake);
        result.complete(pause == 0);
        return;
      }
      Runnable cancel = runtime.threads.after(Math.min(pause, deadline - now), wake);
      // The gate's lock can be held here, so another thread asks again.
      Stages.whenDone(
          current,
          (value, error) -> {
            cancel.run();
            runtime.threads.callers.execute(
                () -> {
                  unwatch(wake);
                  ask();
                });
          });
    }
  }

  private boolean hasEnded(long now) {
    return now >= deadline || runtime.status.closed;
  }

  private long watch(Runnable wake, long now) {
    return gate.get(now, () -> gate.readiness.watch(wake, now));
  }

  private void unwatch(Runnable wake) {
    try {
      gate.get(() -> gate.readiness.unwatch(wake));
    } finally {
      Reference.reachabilityFence(handle);
    }
  }
}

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

  /** Ends the current sleep of a wait that does not block. */
  private volatile CompletableFuture<Boolean> sleep = new CompletableFuture<>();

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
    var result = new CompletableFuture<Boolean>();
    Stages.whenDone(result, (_, _) -> sleep.complete(true));
    ask(result);
    return result;
  }

  /** Asks once, and sleeps until the timer, the gate or the end of the result wakes it. */
  private void ask(CompletableFuture<Boolean> result) {
    var woken = new CompletableFuture<Boolean>();
    sleep = woken;
    if (result.isDone()) {
      return;
    }
    Runnable wake = () -> woken.complete(true);
    long now = runtime.stalls.now();
    long pause = watch(wake, now);
    if (pause == 0 || hasEnded(now)) {
      unwatch(wake);
      result.complete(pause == 0);
      return;
    }
    Runnable again =
        () -> {
          unwatch(wake);
          ask(result);
        };
    Stages.afterWait(runtime.threads, woken, Math.min(pause, deadline - now), again);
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

package brama.client.internal.base;

import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** Wakes one waiting thread. If none is waiting yet, the next wait returns at once. */
public final class Signal {
  private final Semaphore raised = new Semaphore(0);

  public void raise() {
    if (raised.availablePermits() == 0) {
      raised.release();
    }
  }

  /** Returns false after an interrupt, which stays set. */
  public boolean await(long until) {
    try {
      if (raised.tryAcquire(until - Clock.read(), TimeUnit.NANOSECONDS)) {
        raised.drainPermits();
      }
      return true;
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
      return false;
    }
  }
}

package brama.client;

import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** Wakes one thread, also if that begins to wait later. */
final class Signal {
  private final Semaphore raised = new Semaphore(0);

  void raise() {
    if (raised.availablePermits() == 0) {
      raised.release();
    }
  }

  /** Returns false after an interrupt, which stays set. */
  boolean await(long until) {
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

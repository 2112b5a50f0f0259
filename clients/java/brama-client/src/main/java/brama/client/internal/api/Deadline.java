package brama.client.internal.api;

import brama.client.Outcome;
import brama.client.internal.admission.Ticket;
import brama.client.internal.base.Threads;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.Classifier;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/**
 * Enforces the timeout of a blocking call by interrupting its thread. It counts the failure at
 * once, because the work can ignore the interrupt. No interrupt reaches the thread after the work
 * has returned.
 */
final class Deadline {
  private final ReentrantLock lock = new ReentrantLock();
  private final Ticket ticket;
  private final Runnable cancel;
  private @Nullable Thread thread = Thread.currentThread();
  private boolean hasInterrupted;
  private boolean ended;
  private @Nullable Outcome counted;

  Deadline(Ticket ticket, Classifier classifier, Threads threads, long timeout) {
    this.ticket = ticket;
    cancel = threads.after(timeout, () -> expire(classifier.timeout("timed out after ", timeout)));
  }

  private void expire(Cause failure) {
    lock.lock();
    try {
      counted = ended ? null : ticket.count(Outcome.FAILURE, failure);
      if (thread != null && !thread.isInterrupted()) {
        hasInterrupted = true;
        thread.interrupt();
      }
    } finally {
      lock.unlock();
    }
  }

  /** Notes that the work has returned. The thread of the work calls this. */
  void leaveThread() {
    lock.lock();
    try {
      if (thread != null && hasInterrupted) {
        Thread.interrupted();
      }
      thread = null;
    } finally {
      lock.unlock();
    }
  }

  /** Notes the end of the call. Returns whether it has counted as a timeout before. */
  boolean end() {
    cancel.run();
    Outcome outcome;
    lock.lock();
    try {
      leaveThread();
      ended = true;
      outcome = counted;
    } finally {
      lock.unlock();
    }
    ticket.tell(outcome);
    return outcome != null;
  }
}

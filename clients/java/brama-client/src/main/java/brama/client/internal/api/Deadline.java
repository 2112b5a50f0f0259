package brama.client.internal.api;

import brama.client.Outcome;
import brama.client.internal.admission.Ticket;
import brama.client.internal.base.Alarms;
import brama.client.internal.base.Alarms.Alarm;
import org.jspecify.annotations.Nullable;

/**
 * Enforces the timeout of a blocking call by interrupting its thread. It counts the failure at
 * once, because the work can ignore the interrupt. No interrupt reaches the thread after the work
 * has returned.
 */
final class Deadline implements Runnable {
  private final Ticket ticket;
  private final long timeout;
  private final Alarm alarm;
  private @Nullable Thread thread = Thread.currentThread();
  private boolean hasInterrupted;
  private boolean ended;
  private @Nullable Outcome counted;

  Deadline(Ticket ticket, Alarms alarms, long timeout) {
    this.ticket = ticket;
    this.timeout = timeout;
    alarm = alarms.set(ticket.began + timeout, this);
  }

  /** The alarm runs this at the deadline. */
  @Override
  public synchronized void run() {
    counted = ended ? null : ticket.countTimeout(timeout);
    if (thread != null && !thread.isInterrupted()) {
      hasInterrupted = true;
      thread.interrupt();
    }
  }

  /** Notes that the work has returned. The thread of the work calls this. */
  synchronized void leaveThread() {
    if (thread != null && hasInterrupted) {
      Thread.interrupted();
    }
    thread = null;
  }

  /** Notes the end of the call. Returns whether it has counted as a timeout before. */
  boolean end() {
    if (alarm.cancel()) {
      return false;
    }
    Outcome outcome;
    synchronized (this) {
      leaveThread();
      ended = true;
      outcome = counted;
    }
    ticket.tell(outcome);
    return outcome != null;
  }
}

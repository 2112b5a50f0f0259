package brama.client.internal.base;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicReferenceArray;
import org.jspecify.annotations.Nullable;

/**
 * Timers for calls, which are almost always cancelled before they are due. A scheduled executor
 * would take a lock that all threads share, twice for each call. So an alarm only occupies a cell
 * of an array, and a periodic sweep hands it to the executor shortly before it is due.
 */
public final class Alarms {
  private static final long SWEEP_INTERVAL = 100 * MILLI;
  private static final int CELLS = 4096;

  /** The first choices of two threads lie this far apart, so that they share no cache line. */
  private static final int SPACING = 16;

  private static final int ATTEMPTS = 4;

  public final class Alarm {
    private final long dueAt;
    private final Runnable task;
    private int cell;

    /** Null unless the alarm has found no free cell, and has gone to the executor at once. */
    private @Nullable Runnable cancelTimer;

    private Alarm(long dueAt, Runnable task) {
      this.dueAt = dueAt;
      this.task = task;
    }

    /** Returns true if the task will never run. Otherwise it has run, or may still run. */
    public boolean cancel() {
      if (cancelTimer != null) {
        cancelTimer.run();
      }
      return cells.compareAndSet(cell, this, null);
    }
  }

  private final AtomicReferenceArray<@Nullable Alarm> cells = new AtomicReferenceArray<>(CELLS);
  private final Threads threads;
  private volatile long sweepAt = NEVER;
  private Runnable cancelSweep = () -> {};

  public Alarms(Threads threads) {
    this.threads = threads;
  }

  /** Runs {@code task} on the client's timer at the time {@code dueAt}. It must not block. */
  public Alarm set(long dueAt, Runnable task) {
    var alarm = new Alarm(dueAt, task);
    alarm.cell = ((int) Thread.currentThread().threadId() * SPACING) & (CELLS - 1);
    for (int attempt = 0; attempt < ATTEMPTS; attempt++) {
      if (cells.get(alarm.cell) == null && cells.compareAndSet(alarm.cell, null, alarm)) {
        if (dueAt < sweepAt) {
          sweepBy(dueAt);
        }
        return alarm;
      }
      // One call can have two alarms. A thread with more has many asynchronous calls.
      alarm.cell = attempt == 0 ? alarm.cell + 1 : ThreadLocalRandom.current().nextInt(CELLS);
    }
    alarm.cancelTimer = threads.after(dueAt - Clock.read(), task);
    return alarm;
  }

  private synchronized void sweepBy(long time) {
    if (time < sweepAt) {
      long now = Clock.read();
      sweepAt = Math.min(time, now + SWEEP_INTERVAL);
      cancelSweep.run();
      cancelSweep = threads.after(sweepAt - now, this::sweep);
    }
  }

  private void sweep() {
    // From here on, an alarm that this sweep misses schedules the next one itself.
    synchronized (this) {
      sweepAt = NEVER;
    }
    long horizon = Clock.read() + SWEEP_INTERVAL;
    long next = NEVER;
    for (int cell = 0; cell < CELLS; cell++) {
      Alarm alarm = cells.get(cell);
      if (alarm != null && alarm.dueAt > horizon) {
        next = Math.min(next, alarm.dueAt);
      } else if (alarm != null && cells.compareAndSet(cell, alarm, null)) {
        threads.after(alarm.dueAt - Clock.read(), alarm.task);
      }
    }
    sweepBy(next);
  }
}

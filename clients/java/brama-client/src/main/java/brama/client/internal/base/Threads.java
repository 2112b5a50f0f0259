package brama.client.internal.base;

import static brama.client.internal.base.Clock.MILLI;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The threads of a client. They inherit nothing from the caller that starts them, and none is of
 * the common pool, which a program can keep busy. Code of the program runs only on {@link #callers}
 * and in {@link #tell}, so that no report waits for it.
 */
public final class Threads {
  private static final int MAX_WAITING = 10_000;
  private static final long LISTENER_WAIT_LIMIT = 250 * MILLI;

  /** Completes the program's futures. Its queue has one entry for each at most. */
  public final ThreadPoolExecutor callers =
      pool("async", 8 + 2 * Runtime.getRuntime().availableProcessors(), Integer.MAX_VALUE);

  public final ThreadPoolExecutor commands = pool("commands", 1, MAX_WAITING);

  private final ThreadPoolExecutor listeners = pool("listeners", 1, MAX_WAITING);
  private final ScheduledThreadPoolExecutor timer =
      new ScheduledThreadPoolExecutor(1, task -> create("timer", task));
  private final Set<Thread> running = ConcurrentHashMap.newKeySet();
  private final AtomicLong missed = new AtomicLong();

  /** The unfinished tasks of {@link #tell}. The pool's own counts miss one that is starting. */
  private final AtomicInteger untold = new AtomicInteger();

  public Threads() {
    timer.setRemoveOnCancelPolicy(true);
  }

  public static Thread create(String name, Runnable task) {
    var thread = new Thread(null, task, "brama-" + name, 0, false);
    thread.setDaemon(true);
    thread.setContextClassLoader(Threads.class.getClassLoader());
    return thread;
  }

  private static ThreadPoolExecutor pool(String name, int size, int queue) {
    var pool =
        new ThreadPoolExecutor(
            size,
            size,
            30,
            TimeUnit.SECONDS,
            new LinkedBlockingQueue<>(queue),
            task -> create(name, task));
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }

  public void start(String name, Runnable task) {
    Thread thread = create(name, task);
    running.removeIf(old -> old.getState() == Thread.State.TERMINATED);
    running.add(thread);
    thread.start();
  }

  /** Runs a task of the client that never waits. Returns what cancels it. */
  public Runnable after(long delay, Runnable task) {
    Future<?> future = timer.schedule(task, delay, TimeUnit.NANOSECONDS);
    return () -> future.cancel(false);
  }

  /** Runs listeners and loggers in order. */
  public void tell(Runnable task) {
    untold.incrementAndGet();
    try {
      listeners.execute(
          () -> {
            try {
              task.run();
            } finally {
              untold.decrementAndGet();
            }
          });
    } catch (RejectedExecutionException full) {
      untold.decrementAndGet();
      missed.incrementAndGet();
    }
  }

  /** Returns how many tasks {@link #tell} has dropped since the last call. */
  public long takeMissed() {
    return listeners.getQueue().isEmpty() ? missed.getAndSet(0) : 0;
  }

  public void awaitListeners(long deadline) {
    if (untold.get() > 0 && !Thread.currentThread().getName().equals("brama-listeners")) {
      var done = new Signal();
      tell(done::raise);
      done.await(Math.min(deadline, Clock.read() + LISTENER_WAIT_LIMIT));
    }
  }

  /** Waits for the tasks, which are ending. The pools serve later calls, but keep no thread. */
  public void stop(long deadline) {
    for (ThreadPoolExecutor pool : List.of(callers, commands, listeners, timer)) {
      pool.setKeepAliveTime(50, TimeUnit.MILLISECONDS);
      pool.allowCoreThreadTimeOut(true);
    }
    try {
      for (Thread thread : running) {
        if (!thread.equals(Thread.currentThread())) {
          TimeUnit.NANOSECONDS.timedJoin(thread, deadline - Clock.read());
        }
      }
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    }
  }
}

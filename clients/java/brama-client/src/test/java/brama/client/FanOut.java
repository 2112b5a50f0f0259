package brama.client;

import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorCompletionService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/** A group of tasks, in which the first error interrupts the others. `integration` uses it too. */
public final class FanOut {
  private FanOut() {}

  /** Returns, when all have ended, whether all have succeeded. */
  public static boolean run(int count, Callable<?> task) {
    var threads = Executors.newFixedThreadPool(count);
    var group = new ExecutorCompletionService<Object>(threads);
    var ready = new CountDownLatch(count);
    for (int i = 0; i < count; i++) {
      group.submit(
          () -> {
            ready.countDown();
            ready.await();
            return task.call();
          });
    }
    try {
      try {
        for (int i = 0; i < count; i++) {
          group.take().get();
        }
        return true;
      } catch (ExecutionException failure) {
        return false;
      } finally {
        threads.shutdownNow();
        threads.awaitTermination(1, TimeUnit.HOURS);
      }
    } catch (InterruptedException interrupt) {
      throw new IllegalStateException("the tasks do not end", interrupt);
    }
  }
}

package brama.client.internal.api;

import brama.client.internal.base.Threads;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.BiConsumer;
import org.jspecify.annotations.Nullable;

/** Waits for a stage without blocking. */
final class Stages {
  private Stages() {}

  @SuppressWarnings("FutureReturnValueIgnored") // The actions throw nothing.
  static <T extends @Nullable Object> void whenDone(
      CompletionStage<T> stage, BiConsumer<T, @Nullable Throwable> action) {
    // Unlike `whenComplete`, this makes no CompletionException with a stack trace.
    stage.handle(
        (value, error) -> {
          action.accept(value, error);
          return true;
        });
  }

  /** Runs {@code task} in the background as soon as {@code woken} completes or the delay passes. */
  static void afterWait(
      Threads threads, CompletableFuture<Boolean> woken, long delay, Runnable task) {
    Runnable cancel = threads.after(delay, () -> woken.complete(true));
    // The thread that ends the wait can hold a gate's lock, so it must not run the task itself.
    whenDone(
        woken,
        (_, _) -> {
          cancel.run();
          threads.callers.execute(task);
        });
  }
}

package brama.client.internal.api;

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
}

package brama.client;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** Pairs of calls, in which the rejection of one cancels the other. */
final class Siblings {
  private Siblings() {}

  /**
   * Makes such pairs until the circuit is closed. No call ends before both have had time to ask.
   */
  static void close(Circuit circuit) throws InterruptedException {
    Waiting.until(
        () -> {
          var work = new CompletableFuture<String>();
          var first = circuit.callAsync(() -> work.copy());
          var second = circuit.callAsync(() -> work.copy());
          first.exceptionally(error -> String.valueOf(second.cancel(true)));
          second.exceptionally(error -> String.valueOf(first.cancel(true)));
          work.completeOnTimeout("ok", 500, TimeUnit.MILLISECONDS);
          return CompletableFuture.allOf(first, second).handle((ok, error) -> error == null).join();
        });
    Waiting.until(() -> circuit.snapshot().state() == State.CLOSED);
  }
}

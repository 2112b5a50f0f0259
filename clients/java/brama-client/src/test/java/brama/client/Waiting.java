package brama.client;

import java.util.function.BooleanSupplier;

/** Waits for a condition. The timeout of the test ends a wait in vain. */
final class Waiting {
  private Waiting() {}

  static void until(BooleanSupplier condition) throws InterruptedException {
    while (!condition.getAsBoolean()) {
      Thread.sleep(10);
    }
  }
}

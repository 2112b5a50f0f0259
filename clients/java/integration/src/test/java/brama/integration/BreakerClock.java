package brama.integration;

import brama.client.BramaClient;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import brama.resilience4j.BramaCircuitBreakerRegistry.Builder;
import java.util.function.LongSupplier;

/** The clock of a registry's probes and holds. It shows the real time, unless a test stops it. */
final class BreakerClock {
  private volatile LongSupplier time = System::nanoTime;

  /** Returns the builder of a registry with this clock. */
  Builder registry(BramaClient client) throws ReflectiveOperationException {
    Builder builder = BramaCircuitBreakerRegistry.builder(client);
    var setter = Builder.class.getDeclaredMethod("nanoTime", LongSupplier.class);
    setter.setAccessible(true);
    setter.invoke(builder, (LongSupplier) () -> time.getAsLong());
    return builder;
  }

  void stop() {
    long now = System.nanoTime();
    time = () -> now;
  }

  void resume() {
    time = System::nanoTime;
  }
}

package brama.bench;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Policy;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import java.time.Duration;
import java.util.Map;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;

/** One successful call through a breaker that all threads share. */
@State(Scope.Benchmark)
@SuppressWarnings("NullAway.Init")
public class Calls {
  @Param("")
  public String endpoint;

  private BramaClient client;
  private Circuit consecutive;
  private Circuit rates;
  private CircuitBreaker resilience4j;

  @Setup
  public void start() {
    client =
        BramaClient.builder()
            .variables(Map.of())
            .endpoints(endpoint)
            .timeout(Duration.ofMinutes(1))
            .build();
    consecutive = client.circuit("consecutive");
    // The default rules of Resilience4j.
    Policy policy =
        Policy.empty()
            .maxAttempts(Policy.OFF)
            .failureRateThreshold(0.5)
            .windowCalls(100)
            .minimumCalls(100)
            .slowCallDuration(Duration.ofMinutes(1));
    rates = client.circuitBuilder("rates").policy(policy).build();
    if (!consecutive.register().join().shared() || !rates.register().join().shared()) {
      throw new IllegalStateException("the cluster does not decide: " + client.health());
    }
    resilience4j = CircuitBreaker.ofDefaults("rates");
  }

  @TearDown
  public void stop() {
    if (!client.close(Duration.ofMinutes(1))) {
      throw new IllegalStateException("outcomes are lost: " + client.health());
    }
  }

  @Benchmark
  public String bramaDefault() {
    return consecutive.call(() -> endpoint);
  }

  @Benchmark
  public String bramaRates() {
    return rates.call(() -> endpoint);
  }

  @Benchmark
  public String resilience4j() {
    return resilience4j.executeSupplier(() -> endpoint);
  }
}

package brama.bench;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Mode;
import brama.client.Policy;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.stream.Stream;
import org.openjdk.jmh.annotations.Benchmark;
import org.openjdk.jmh.annotations.Param;
import org.openjdk.jmh.annotations.Scope;
import org.openjdk.jmh.annotations.Setup;
import org.openjdk.jmh.annotations.State;
import org.openjdk.jmh.annotations.TearDown;
import org.openjdk.jmh.infra.BenchmarkParams;

/** One call through a breaker that all threads share. */
@State(Scope.Benchmark)
@SuppressWarnings("NullAway.Init")
public class Calls {
  /** The error exists already, so that only the breakers are measured. */
  @State(Scope.Thread)
  public static class Dependency {
    private final IOException error = new IOException("connection reset by 127.0.0.1:5432");

    String fail() throws IOException {
      throw error;
    }
  }

  @Param("")
  public String endpoint;

  private BramaClient client;
  private Circuit consecutive;
  private Circuit rates;
  private CircuitBreaker adapter;
  private CircuitBreaker resilience4j;

  @Setup
  public void start(BenchmarkParams run) {
    client =
        BramaClient.builder()
            .variables(Map.of())
            .endpoints(endpoint)
            .timeout(Duration.ofMinutes(1))
            .build();
    Policy neverOpens = Policy.empty().maxAttempts(Policy.OFF - 1);
    consecutive =
        client.circuitBuilder("consecutive").scope(run.getBenchmark()).policy(neverOpens).build();
    // The default rules of Resilience4j.
    Policy policy =
        Policy.empty()
            .maxAttempts(Policy.OFF)
            .failureRateThreshold(0.5)
            .windowCalls(100)
            .minimumCalls(100)
            .slowCallDuration(Duration.ofMinutes(1));
    rates = client.circuitBuilder("rates").scope(run.getBenchmark()).policy(policy).build();
    var registry = BramaCircuitBreakerRegistry.builder(client).scope(run.getBenchmark()).build();
    adapter = registry.circuitBreaker("adapter");
    Circuit adapted = client.circuitBuilder("adapter").scope(run.getBenchmark()).build();
    if (!Stream.of(consecutive, rates, adapted).allMatch(one -> one.register().join().shared())) {
      throw new IllegalStateException("the cluster does not decide: " + client.health());
    }
    resilience4j = CircuitBreaker.ofDefaults("rates");
    // These count each failure, but never open.
    Mode mode = run.getBenchmark().contains("failure") ? Mode.METRICS_ONLY : Mode.NORMAL;
    rates.setMode(mode, null, null).join();
    if (mode == Mode.METRICS_ONLY) {
      resilience4j.transitionToMetricsOnlyState();
    }
  }

  @TearDown
  public void stop() {
    if (!client.close(Duration.ofMinutes(1))) {
      throw new IllegalStateException("outcomes are lost: " + client.health());
    }
  }

  @Benchmark
  public String successBrama() {
    return consecutive.call(() -> endpoint);
  }

  @Benchmark
  public String successBramaRates() {
    return rates.call(() -> endpoint);
  }

  @Benchmark
  public String successBramaAdapter() {
    return adapter.executeSupplier(() -> endpoint);
  }

  /** The annotation of Spring calls this method. */
  @Benchmark
  public String successBramaAdapterChecked() throws Throwable {
    return adapter.executeCheckedSupplier(() -> endpoint);
  }

  @Benchmark
  public String successResilience4j() {
    return resilience4j.executeSupplier(() -> endpoint);
  }

  @Benchmark
  public Object failureBrama(Dependency dependency) {
    try {
      return consecutive.call(dependency::fail);
    } catch (IOException error) {
      return error;
    }
  }

  @Benchmark
  public Object failureBramaRates(Dependency dependency) {
    try {
      return rates.call(dependency::fail);
    } catch (IOException error) {
      return error;
    }
  }

  @Benchmark
  public Object failureResilience4j(Dependency dependency) throws Throwable {
    try {
      return resilience4j.executeCheckedSupplier(dependency::fail);
    } catch (IOException error) {
      return error;
    }
  }
}

package brama.bench;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Policy;
import brama.client.RejectedException;
import io.github.resilience4j.circuitbreaker.CallNotPermittedException;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.timelimiter.TimeLimiter;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.function.BooleanSupplier;

/** Measures one row of {@code bench/calls/run}, which explains the arguments and the output. */
public final class Table {
  private static final int BATCH = 10_000;
  private static final Duration HOUR = Duration.ofHours(1);

  private static final Duration TIMEOUT = Duration.ofSeconds(10);

  private final String kind;
  private final String expected;
  private final double seconds;
  // The error exists already, because its stack trace costs more than both breakers.
  private final IOException refused =
      new IOException("connection to db-7.internal:5432 was refused");

  private Table(String kind, double seconds) {
    this.kind = kind;
    this.expected = kind.equals("adaptive") || kind.equals("timeout") ? "success" : kind;
    this.seconds = seconds;
  }

  public static void main(String[] arguments) throws Exception {
    try (BramaClient client = BramaClient.builder().timeout(Duration.ofMinutes(1)).build()) {
      new Table(arguments[0], Double.parseDouble(arguments[2]))
          .compare(client, Integer.parseInt(arguments[1]), Integer.parseInt(arguments[3]));
    }
  }

  private void compare(BramaClient client, int count, int rounds) throws Exception {
    var timer = new ScheduledThreadPoolExecutor(1, Thread.ofPlatform().daemon().factory());
    timer.setRemoveOnCancelPolicy(true);
    List<Callable<String>> ours = new ArrayList<>();
    List<Callable<String>> theirs = new ArrayList<>();
    for (int number = 0; number < count; number++) {
      Circuit circuit = circuit(client, "c" + number);
      circuit.register().join();
      CircuitBreaker peer = peer("c" + number);
      ours.add(() -> circuit.call(this::work));
      Callable<String> work = kind.equals("timeout") ? limited(timer) : this::work;
      theirs.add(() -> peer.executeCallable(work));
      outcomeOf(ours.get(number));
    }
    Thread.sleep(3000); // New circuits get their stream.
    for (int round = 0; round < rounds; round++) {
      System.out.println(nanoseconds(ours, client::flush) + " " + nanoseconds(theirs, () -> true));
    }
  }

  private Circuit circuit(BramaClient client, String name) {
    var builder = client.circuitBuilder(name);
    Policy policy = Policy.empty();
    return (switch (kind) {
          case "adaptive" -> builder.policy(policy.adaptive(true));
          case "timeout" -> builder.policy(policy.adaptive(true)).timeout(TIMEOUT);
          case "failure" -> builder.policy(policy.maxAttempts(Policy.OFF - 1));
          case "rejection" -> builder.policy(policy.maxAttempts(1).expiry(HOUR));
          default -> builder;
        })
        .build();
  }

  private CircuitBreaker peer(String name) {
    var peer =
        CircuitBreaker.of(
            name, CircuitBreakerConfig.custom().waitDurationInOpenState(HOUR).build());
    if (kind.equals("failure")) {
      peer.transitionToMetricsOnlyState(); // It counts each failure, but never opens.
    } else if (kind.equals("rejection")) {
      peer.transitionToOpenState();
    }
    return peer;
  }

  /**
   * Runs the work under a {@code TimeLimiter} in its cheapest form, which sets a timer and stays on
   * this thread. Unlike our timeout it cannot interrupt the work, for which it would need a pool.
   */
  private Callable<String> limited(ScheduledExecutorService timer) {
    TimeLimiter limiter = TimeLimiter.of(TIMEOUT);
    return () -> {
      var result = new CompletableFuture<String>();
      var limited = limiter.executeCompletionStage(timer, () -> result);
      result.complete(work());
      return limited.toCompletableFuture().join();
    };
  }

  private String work() throws IOException {
    if (expected.equals("success")) {
      return expected;
    }
    throw refused;
  }

  private static String outcomeOf(Callable<String> call) throws Exception {
    try {
      return call.call();
    } catch (IOException error) {
      return "failure";
    } catch (RejectedException | CallNotPermittedException error) {
      return "rejection";
    }
  }

  private double nanoseconds(List<Callable<String>> calls, BooleanSupplier finish)
      throws Exception {
    long began = processorNanoseconds();
    long made = 0;
    // A reading of the CPU time is slow, so it comes only after 10 ms of calls.
    while (processorNanoseconds() - began < seconds * 1e9) {
      for (long from = System.nanoTime(); System.nanoTime() - from < 10_000_000; made += BATCH) {
        for (int number = 0; number < BATCH; number++) {
          if (!outcomeOf(calls.get(number % calls.size())).equals(expected)) {
            throw new IllegalStateException("a call did not end as " + expected);
          }
        }
      }
    }
    if (!finish.getAsBoolean()) {
      throw new IllegalStateException("the cluster has not taken the outcomes");
    }
    return (double) (processorNanoseconds() - began) / made;
  }

  private static long processorNanoseconds() {
    return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
  }
}

package brama.integration;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import io.github.resilience4j.circuitbreaker.CallNotPermittedException;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/**
 * Gives a fleet with the adapter and one with Resilience4j's own breakers the same calls at the
 * same times. BRAMA_SIZE=full runs 20 replicas for 70 s, and judges all rows. The short run judges
 * only those whose result depends neither on chance nor on the speed of the machine.
 */
class ComparisonTest {
  private static final boolean FULL = "full".equals(System.getenv("BRAMA_SIZE"));
  private static final int REPLICAS = FULL ? 20 : 6;
  private static final double LENGTH = FULL ? 70 : 7;
  private static final String SCOPE = "comparison";
  private static final Duration SLOW_CALL = Duration.ofMillis(300);

  /** The configuration of Resilience4j's own demo. */
  private static final CircuitBreakerConfig USUAL =
      CircuitBreakerConfig.custom()
          .slidingWindowSize(10)
          .minimumNumberOfCalls(5)
          .permittedNumberOfCallsInHalfOpenState(3)
          .automaticTransitionFromOpenToHalfOpenEnabled(true)
          .waitDurationInOpenState(Duration.ofSeconds(5))
          .build();

  private static final CircuitBreakerConfig TIMED =
      CircuitBreakerConfig.from(USUAL)
          .slowCallDurationThreshold(SLOW_CALL.minusMillis(100))
          .slowCallRateThreshold(50)
          .build();

  private enum Fault {
    SICK_REPLICA,
    FEW_ERRORS,
    MORE_ERRORS,
    SLOW_CALLS,
    BLIPS,
    OUTAGE;

    boolean hits(int replica, double second, double draw) {
      return switch (this) {
        case SICK_REPLICA -> replica == 0;
        case FEW_ERRORS -> draw < 0.05;
        case MORE_ERRORS, SLOW_CALLS -> draw < 0.1;
        case BLIPS -> (second + 10) % 15 < 0.1;
        case OUTAGE -> second >= LENGTH * 2 / 7 && second < LENGTH * 5 / 7;
      };
    }
  }

  private static final class Tally {
    final AtomicInteger good = new AtomicInteger();
    final AtomicInteger goodRejected = new AtomicInteger();
    final AtomicInteger badMade = new AtomicInteger();
    final Set<Integer> secondsOfLoss = new ConcurrentSkipListSet<>();

    double lost() {
      return 100.0 * goodRejected.get() / good.get();
    }

    @Override
    public String toString() {
      return "rejects %4.1f %% of good calls, makes %4d bad ones".formatted(lost(), badMade.get());
    }
  }

  private record Row(
      String name, Fault fault, int replicas, int rate, int attempts, CircuitBreakerConfig config) {
    Row(String name, Fault fault) {
      this(name, fault, REPLICAS, 5, 1, fault == Fault.SLOW_CALLS ? TIMED : USUAL);
    }
  }

  private record Result(Row row, Tally local, Tally shared) {
    void check() {
      String text = "%-20s Resilience4j %s; Brama %s".formatted(row.name, local, shared);
      if (FULL) {
        System.out.println(text);
      }
      if (FULL && row.fault == Fault.OUTAGE) {
        assertTrue(2 * shared.badMade.get() <= local.badMade.get(), text);
      } else if (FULL || row.fault == Fault.SICK_REPLICA) {
        assertTrue(
            shared.lost() <= local.lost() + 3, text + ", in the seconds " + shared.secondsOfLoss);
      }
    }
  }

  private record Request(double second, Row row, boolean bad, CircuitBreaker breaker, Tally tally) {
    void make() {
      tally.good.addAndGet(bad ? 0 : 1);
      for (int attempt = 0; attempt < row.attempts; attempt++) {
        try {
          breaker.executeCheckedSupplier(this::answer);
          return;
        } catch (CallNotPermittedException rejection) {
          if (!bad) {
            tally.goodRejected.incrementAndGet();
            tally.secondsOfLoss.add((int) second);
          }
          return;
        } catch (IOException failure) {
          // The next attempt follows.
        } catch (Throwable other) {
          throw new AssertionError(other);
        }
      }
    }

    private boolean answer() throws IOException, InterruptedException {
      tally.badMade.addAndGet(bad ? 1 : 0);
      if (bad && row.fault != Fault.SLOW_CALLS) {
        throw new IOException("the dependency fails");
      }
      MILLISECONDS.sleep(bad ? SLOW_CALL.toMillis() : 0);
      return true;
    }
  }

  private static final List<Row> ROWS =
      List.of(
          new Row("one sick", Fault.SICK_REPLICA),
          new Row("one sick, retries", Fault.SICK_REPLICA, REPLICAS, 5, 3, USUAL),
          new Row("one sick of 3", Fault.SICK_REPLICA, 3, 5, 1, USUAL),
          new Row(
              "one sick of 4, busy",
              Fault.SICK_REPLICA,
              4,
              70,
              1,
              CircuitBreakerConfig.ofDefaults()),
          new Row("5 in 100 fail", Fault.FEW_ERRORS),
          new Row("10 in 100 fail", Fault.MORE_ERRORS),
          new Row("10 in 100 are slow", Fault.SLOW_CALLS),
          new Row("100 ms of failures", Fault.BLIPS),
          new Row("outage", Fault.OUTAGE));

  private final List<Request> schedule = new ArrayList<>();
  private final Random random = new Random(1);

  @Test
  void aFleetIsNoWorseOffThanWithItsOwnBreakers() throws Exception {
    List<BramaClient> clients =
        Stream.generate(() -> Cluster.client(Cluster.ENDPOINT).build()).limit(REPLICAS).toList();
    ExecutorService callers = Executors.newCachedThreadPool();
    try {
      List<Result> results = ROWS.stream().map(row -> plan(row, clients)).toList();
      if (!FULL) {
        warmUp(clients);
      }
      schedule.sort(Comparator.comparingDouble(Request::second));
      var calls = new ArrayList<Future<?>>();
      long start = System.nanoTime();
      for (Request request : schedule) {
        NANOSECONDS.sleep(start + (long) (request.second * 1e9) - System.nanoTime());
        calls.add(callers.submit(request::make));
      }
      for (Future<?> call : calls) {
        call.get();
      }
      assertAll(results.stream().map(result -> result::check));
    } finally {
      callers.shutdownNow();
      clients.forEach(BramaClient::close);
    }
  }

  /** In a new circuit, the first reports of the sick and of the healthy replicas race. */
  private void warmUp(List<BramaClient> clients) {
    for (CircuitBreaker breaker : schedule.stream().map(Request::breaker).distinct().toList()) {
      for (int call = 0; call < 20; call++) {
        breaker.executeRunnable(() -> {});
      }
    }
    clients.forEach(client -> assertTrue(client.flush()));
  }

  private Result plan(Row row, List<BramaClient> clients) {
    var result = new Result(row, new Tally(), new Tally());
    for (int replica = 0; replica < row.replicas; replica++) {
      BramaClient client = clients.get(replica);
      var registry = BramaCircuitBreakerRegistry.builder(client).scope(SCOPE).build();
      CircuitBreaker shared = registry.circuitBreaker(row.name, row.config);
      CircuitBreaker local = CircuitBreaker.of(row.name, row.config);
      assertTrue(client.circuitBuilder(row.name).scope(SCOPE).build().register().join().shared());
      for (double second = pause(row); second < LENGTH; second += pause(row)) {
        boolean bad = row.fault.hits(replica, second, random.nextDouble());
        schedule.add(new Request(second, row, bad, local, result.local));
        schedule.add(new Request(second, row, bad, shared, result.shared));
      }
    }
    return result;
  }

  private double pause(Row row) {
    return random.nextExponential() / row.rate;
  }
}

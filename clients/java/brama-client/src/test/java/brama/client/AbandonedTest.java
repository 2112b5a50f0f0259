package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.api.Client;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Which cancelled calls are timeouts. Stated durations keep a busy machine out of the results. */
@Timeout(120)
final class AbandonedTest {
  private static final Duration QUICK = Duration.ofMillis(20);
  private static final Duration LONG = Duration.ofSeconds(30);

  private BramaClient client;
  private int circuits;

  @BeforeEach
  void start() {
    Client unstarted = BramaClient.builder().variables(Map.of()).standalone(true).assemble();
    unstarted.runtime.stalls.enabled = false;
    client = unstarted.start();
  }

  @AfterEach
  void close() {
    client.close();
  }

  private CircuitBuilder builder() {
    return client.circuitBuilder("c" + circuits++).policy(Policy.empty().maxAttempts(1));
  }

  private static Circuit after(CircuitBuilder builder, Duration... successes) {
    Circuit circuit = builder.build();
    Stream.of(successes).forEach(took -> circuit.pastCall(took).succeed());
    return circuit;
  }

  @Test
  void aHangUnderAnOuterTimeoutCounts() throws Exception {
    Circuit blocking = after(builder(), QUICK);
    var running = new CountDownLatch(1);
    var task =
        new FutureTask<>(
            () ->
                blocking.call(
                    () -> {
                      running.countDown();
                      return new CompletableFuture<>().get();
                    }));
    new Thread(task).start();
    running.await();
    Circuit async = after(builder(), QUICK);
    var future = async.callAsync(CompletableFuture::new);
    Thread.sleep(300);
    task.cancel(true);
    future.cancel(true);
    for (Circuit circuit : List.of(blocking, async)) {
      Waiting.until(() -> circuit.snapshot().state() == State.OPEN);
      assertTrue(circuit.snapshot().reason().matches("abandoned after \\d+\\.\\d{3} s"));
    }
  }

  @Test
  void aShortOrUsualWaitIsIgnored() {
    assertEquals(
        Outcome.IGNORED, after(builder(), QUICK).acquire().took(Duration.ofMillis(250)).cancel());
    Circuit polls = after(builder(), LONG, QUICK);
    assertEquals(Outcome.IGNORED, polls.acquire().took(LONG.multipliedBy(2)).cancel());
    assertEquals(Outcome.IGNORED, polls.acquire().took(LONG.multipliedBy(3)).cancel());
  }

  @Test
  void aRepeatedLimitCountsAlthoughASuccessWasNearlyAsLong() {
    Circuit circuit = after(builder(), Duration.ofMillis(700));
    assertEquals(Outcome.IGNORED, circuit.acquire().took(Duration.ofSeconds(1)).cancel());
    assertEquals(Outcome.FAILURE, circuit.acquire().took(Duration.ofSeconds(1)).cancel());
  }

  @Test
  void theLoserOfHedgedCallsIsIgnored() throws Exception {
    Circuit circuit = after(builder(), QUICK);
    Call loser = circuit.acquire();
    Thread.sleep(1);
    circuit.acquire().took(QUICK).succeed();
    assertEquals(Outcome.IGNORED, loser.took(LONG).cancel());
  }

  @Test
  void withoutASuccessNothingTellsAHang() {
    Circuit circuit = after(builder());
    circuit.call(() -> new CannedResponse(404, Map.of()));
    assertEquals(Outcome.IGNORED, circuit.acquire().took(LONG).cancel());
    assertEquals(Outcome.IGNORED, circuit.withTimeout(QUICK).acquire().took(LONG).cancel());
  }

  @Test
  void overlappingCallsCountOnce() throws Exception {
    Circuit circuit = after(client.circuitBuilder("group"), QUICK);
    List<Call> group = Stream.generate(() -> circuit.acquire().took(LONG)).limit(5).toList();
    Outcome expected = Outcome.FAILURE;
    for (Call call : group) {
      assertEquals(expected, call.cancel());
      expected = Outcome.IGNORED;
      Thread.sleep(100);
    }
  }

  @Test
  void aDropLimitWinsInBothDirections() {
    Circuit patient = after(builder().dropLimit(Duration.ofHours(1)), QUICK);
    assertEquals(Outcome.IGNORED, patient.acquire().took(LONG).cancel());
    assertEquals(Outcome.FAILURE, after(builder().dropLimit(QUICK)).acquire().took(QUICK).cancel());
  }

  @Test
  void aClosedClientCountsNothing() {
    Call call = after(builder(), QUICK).acquire().took(LONG);
    client.close();
    assertEquals(Outcome.IGNORED, call.cancel());
  }
}

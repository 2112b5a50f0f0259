package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Scope;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.context.ViewSource;
import brama.client.internal.api.Client;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.io.IOException;
import java.lang.ref.WeakReference;
import java.net.ConnectException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** The calls of a healthy adaptive circuit. The client is not started, so it sends nothing. */
@Timeout(120)
final class FastPathTest {
  private static final class CurrentViews implements ViewSource {
    @Override
    public long need(long now) {
      return 0;
    }

    @Override
    public long awaitUntil() {
      return 0;
    }

    @Override
    public long freshUntil() {
      return Clock.NEVER;
    }

    @Override
    public long offlineAt() {
      return Clock.NEVER;
    }

    @Override
    public void searchNodes(long wait) {}
  }

  private final Client unstarted = BramaClient.builder().endpoints("127.0.0.1:1").assemble();
  private final CircuitBuilder options = new CircuitBuilder("a", builder -> null);
  private final Gate gate = new Gate(unstarted.runtime.gateContext, options.name);
  private final Circuit circuit =
      unstarted.guardOf(gate, new Handle(unstarted.classifier(options.rules()), gate), null);

  @BeforeEach
  void beginHealthy() {
    gate.feed = new CurrentViews();
    view(Json.of());
    assertNotNull(gate.lane.open);
  }

  private void view(Json fields) {
    fields.put("admit", "all").put("generation", 1).put("offline", Json.of());
    fields.put("report", Json.of("load", true, "share", 0.01));
    gate.change(() -> gate.onView(fields, true, Clock.read()));
  }

  private void limitTo(int running) {
    view(
        Json.of("shedding", Json.of("share", 1), "limit", Json.of("running", running, "share", 1)));
  }

  private List<Json> report() {
    return gate.get(() -> gate.buffer.take(false, Clock.read())).stream()
        .map(taken -> Json.parse(Json.write(taken.item())))
        .toList();
  }

  /** Makes calls, and returns how many of them have a scope. */
  private long marked(int calls) {
    return IntStream.range(0, calls)
        .filter(_ -> circuit.call(() -> Scope.outerCall(gate) != null))
        .count();
  }

  @Test
  void aSampleOfTheCallsIsMarkedUntilOneHasAnInnerCall() {
    assertEquals(64, marked(64));
    long sampled = marked(6400);
    assertTrue(sampled > 30 && sampled < 200, sampled + " of 6,400 calls are marked");
    for (int call = 0; call < 2000; call++) {
      circuit.run(() -> circuit.run(() -> {}));
    }
    assertEquals(100, marked(100));
    circuit.run(
        () -> {
          limitTo(1);
          assertEquals("inner", circuit.call(() -> "inner"));
        });
  }

  @Test
  void unmarkedCallsTakeSlotsWhenALimitBegins() {
    marked(64);
    List<Call> running = Stream.generate(circuit::acquire).limit(3).toList();
    limitTo(2);
    running.get(0).succeed();
    assertInstanceOf(Rejection.class, circuit.admit());
    running.get(1).succeed();
    assertEquals(100, marked(100));
    assertEquals(1, report().getLast().object("load").integer("running", -1));
  }

  @Test
  void concurrentCallersGiveExactTotals() throws InterruptedException {
    Circuit timed = circuit.withTimeout(Duration.ofMinutes(1));
    Runnable calls =
        () -> {
          for (int call = 0; call < 20_000; call++) {
            if (call % 100 == 0) {
              timed.acquire().endWith(new IOException());
            } else {
              timed.run(() -> {});
            }
          }
        };
    List<Thread> callers =
        Stream.generate(() -> Thread.ofPlatform().start(calls)).limit(8).toList();
    var items = new ArrayList<Json>();
    for (Thread caller : callers) {
      while (!caller.join(Duration.ofMillis(5))) {
        items.addAll(report());
      }
    }
    circuit.run(() -> {});
    items.addAll(report());
    assertEquals(8 * 19_800 + 1, sum(items, "successes"));
    assertEquals(8 * 200, sum(items, "failures"));
    assertEquals(0, items.getLast().object("load").integer("running", -1));
  }

  private static long sum(List<Json> items, String count) {
    return items.stream().mapToLong(item -> item.object("summary").integer(count, 0)).sum();
  }

  @Test
  void aReasonIsBuiltAfterItsErrorIsGone() throws InterruptedException {
    for (boolean wrapped : List.of(false, true)) {
      WeakReference<Throwable> error = fail(wrapped);
      Waiting.until(
          () -> {
            System.gc();
            return error.refersTo(null);
          });
      assertEquals(
          (wrapped ? "IOException" : "ConnectException") + ": ECONNREFUSED",
          report().getLast().text("reason"));
    }
  }

  private WeakReference<Throwable> fail(boolean wrapped) {
    var error = new ConnectException("Connection refused");
    circuit.acquire().endWith(wrapped ? new IOException("no database", error) : error);
    return new WeakReference<>(error);
  }

  @Test
  void moreCallsThanTheAlarmsHaveCellsAllTimeOut() throws InterruptedException {
    Circuit timed = circuit.withTimeout(Duration.ofMillis(500));
    var calls = Stream.generate(() -> timed.callAsync(CompletableFuture::new)).limit(6000).toList();
    for (var call : calls) {
      var error = assertThrows(ExecutionException.class, call::get);
      assertInstanceOf(CallTimeoutException.class, error.getCause());
    }
    assertEquals(6000, sum(report(), "failures"));
  }

  @Test
  void aCallThatHangsCountsAsSlow() throws InterruptedException {
    view(Json.of("slow_ms", 150));
    circuit.acquire();
    Waiting.until(() -> sum(report(), "slow") == 1);
  }
}

package brama.client;

import static java.time.Duration.ZERO;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Gate;
import brama.client.internal.api.Client;
import brama.client.junit.BramaExtension;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** The two waits for a ready circuit, with a standalone client. */
@ExtendWith(BramaExtension.class)
@Timeout(120)
class ReadyWaitTest {
  private static final Duration FOREVER = ChronoUnit.FOREVER.getDuration();
  private static final Duration HOUR = Duration.ofHours(1);
  private static final Duration MOMENT = Duration.ofMillis(50);

  private Circuit circuit;
  private Gate gate;
  private Thread waiter;

  @BeforeEach
  void open(BramaClient client) {
    circuit = client.circuit("pay");
    gate = ((Client) client).runtime.gates.get(circuit.name());
    assertEquals(ZERO, circuit.readyIn());
    assertTrue(circuit.waitReadyAsync(ZERO).getNow(false));
    circuit.open("down", HOUR).join();
  }

  @Test
  void aClosingEndsTheWaits() throws Exception {
    assertTrue(circuit.readyIn().compareTo(HOUR.dividedBy(2)) > 0);
    List<Future<Boolean>> waits = startBoth();
    circuit.close(null).join();
    assertResults(true, waits);
  }

  @Test
  void aTimerEndsTheWaitsAndLeavesTheProbe() throws Exception {
    List<Future<Boolean>> waits = startBoth();
    circuit.open("down", MOMENT).join();
    assertResults(true, waits);
    assertTrue(circuit.acquire().isProbe());
    // The probe runs, so the next call is rejected. Only the time ends that backoff.
    long before = System.nanoTime();
    assertInstanceOf(Rejection.class, circuit.admit());
    assertTrue(circuit.waitReadyAsync(FOREVER).get());
    assertTrue(System.nanoTime() - before >= 500_000_000);
  }

  @Test
  void aDeadlineEndsTheWaits() throws Exception {
    for (Duration timeout : List.of(MOMENT.negated(), ZERO, MOMENT)) {
      long before = System.nanoTime();
      assertFalse(circuit.waitReady(timeout));
      assertFalse(circuit.waitReadyAsync(timeout).get());
      assertTrue(System.nanoTime() - before >= 2 * timeout.toNanos());
    }
    assertEquals(0, waiters());
  }

  @Test
  void theCloseOfTheClientEndsTheWaits(BramaClient client) throws Exception {
    List<Future<Boolean>> waits = startBoth();
    client.close();
    assertResults(false, waits);
    assertFalse(circuit.waitReady(FOREVER));
    assertFalse(circuit.readyIn().isZero());
  }

  @Test
  void anInterruptAndACancellationLeaveNoWaiter() throws Exception {
    List<Future<Boolean>> waits = startBoth();
    List<CompletableFuture<Boolean>> many =
        Stream.generate(() -> circuit.waitReadyAsync(FOREVER)).limit(1000).toList();
    many.forEach(wait -> wait.cancel(false));
    waits.get(1).cancel(false);
    waiter.interrupt();
    var error = assertThrows(ExecutionException.class, waits.get(0)::get);
    assertInstanceOf(InterruptedException.class, error.getCause());
    Waiting.until(() -> waiters() == 0);
  }

  @Test
  void anImplementationWithoutTheSignalGetsItFromItsSnapshot() throws Exception {
    InvocationHandler older =
        (proxy, method, arguments) ->
            method.isDefault()
                ? InvocationHandler.invokeDefault(proxy, method, arguments)
                : method.invoke(circuit, arguments);
    var wrapper =
        (Circuit)
            Proxy.newProxyInstance(
                Circuit.class.getClassLoader(), new Class<?>[] {Circuit.class}, older);
    assertFalse(wrapper.waitReady(MOMENT));
    assertFalse(wrapper.waitReadyAsync(MOMENT).get());
    circuit.open("down", MOMENT).join();
    assertTrue(wrapper.waitReady(FOREVER));
    circuit.open("down", MOMENT).join();
    assertTrue(wrapper.waitReadyAsync(FOREVER).get());
  }

  /** Returns a blocking wait and another one, which have both begun. */
  private List<Future<Boolean>> startBoth() throws InterruptedException {
    var blocking = new FutureTask<>(() -> circuit.waitReady(FOREVER));
    waiter = new Thread(blocking);
    waiter.start();
    List<Future<Boolean>> waits = List.of(blocking, circuit.waitReadyAsync(FOREVER));
    Waiting.until(() -> waiters() == 2);
    return waits;
  }

  private void assertResults(boolean ready, List<Future<Boolean>> waits) throws Exception {
    for (Future<Boolean> wait : waits) {
      assertEquals(ready, wait.get());
    }
    assertEquals(0, waiters());
  }

  private int waiters() {
    return gate.get(gate.readiness::countWaiters);
  }
}

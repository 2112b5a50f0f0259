package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Scope;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.view.View;
import brama.client.internal.api.Client;
import brama.client.internal.api.Guard;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.time.Duration;
import java.util.concurrent.FutureTask;
import java.util.function.LongSupplier;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class LoadTest {
  private final Client unstarted = BramaClient.builder().standalone(true).assemble();
  private final CircuitBuilder options = new CircuitBuilder("a", builder -> null);
  private final Gate gate = new Gate(unstarted.runtime.gateContext, options.name);
  private final Guard circuit =
      unstarted.guardOf(gate, new Handle(unstarted.classifier(options.rules()), unstarted), null);
  private final LongSupplier running =
      () -> gate.load.state(0, Clock.read()).integer("running", -1);

  @BeforeEach
  void countTheLoad() {
    gate.report = View.Reporting.of(Json.of("load", true));
  }

  private long runningInACall() {
    return circuit.call(running::getAsLong);
  }

  @Test
  void onlyCallsInsideARunningCallShareItsSlot() throws Exception {
    var strange = new FutureTask<>(this::runningInACall);
    var stranger = new Thread(strange);
    var late = new FutureTask<>(this::runningInACall);
    Thread outliving =
        circuit.call(
            () -> {
              assertEquals(1, circuit.call(this::runningInACall));
              var child = new FutureTask<>(this::runningInACall);
              new Thread(child).start();
              assertEquals(1, child.get());
              stranger.start();
              assertEquals(2, strange.get());
              return circuit.call(() -> new Thread(late));
            });
    outliving.start();
    assertEquals(1, late.get());
  }

  @Test
  void aDetachedCallSharesItsSlotUntilItsThreadSeesItsEnd() {
    Call outer = circuit.acquire();
    outer.inside(
        () -> {
          outer.detach();
          circuit.acquire().detach();
          assertEquals(1, runningInACall());
          circuit.pastCall(Duration.ZERO).succeed();
          assertSame(outer, Scope.outerCall(gate));
          circuit.pastCall(Duration.ZERO).succeed();
          assertEquals(0, running.getAsLong());
          assertEquals(1, runningInACall());
          return true;
        });
  }

  @Test
  void aDetachedCallRunsUntilAPastCallEnds() {
    Call kept = circuit.acquire();
    circuit.acquire().detach();
    circuit.acquire().forget();
    assertEquals(2, running.getAsLong());
    circuit.pastCall(Duration.ofMillis(7)).succeed();
    assertEquals(7000, gate.load.state(0, Clock.read()).integer("success_us", 0));
    circuit.pastCall(Duration.ZERO).forget();
    assertEquals(1, running.getAsLong());
    kept.cancel();
    assertEquals(0, running.getAsLong());

    circuit.pastCall(Duration.ofMillis(9)).succeed();
    assertEquals(9000, gate.load.state(0, Clock.read()).integer("success_us", 0));
  }
}

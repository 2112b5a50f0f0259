package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.function.LongSupplier;
import org.junit.jupiter.api.Test;

class LoadTest {
  @Test
  void aDetachedCallRunsUntilAPastCallEnds() {
    var context = new Context(new Settings(BramaClient.builder().standalone(true)));
    var options = new CircuitBuilder("a", builder -> null);
    var gate = new Gate(context, options.name);
    gate.report = View.Reporting.of(Json.of("load", true));
    var circuit = new Guard(gate, new Judge(context, options), null);
    LongSupplier running = () -> gate.load.state(0, Clock.read()).integer("running", -1);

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

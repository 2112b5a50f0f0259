package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.junit.BramaExtension;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** A probe can finish beside parallel calls, and these are no flood. */
@Timeout(180)
@ExtendWith(BramaExtension.class)
final class SiblingsTest {
  private static final long SECOND = Clock.SECOND;

  private final Context context = new Context(new Settings(BramaClient.builder().standalone(true)));
  private final CircuitBuilder options = new CircuitBuilder("a", builder -> null);
  private final Gate gate = new Gate(context, options.name);
  private final Judge judge = new Judge(context, options);
  private final long start = Clock.read() + 1000 * SECOND;

  @Test
  void groupsWithLongCallsCloseTheCircuit(BramaClient client) throws Exception {
    for (int count : new int[] {4, 30}) {
      for (int takes : new int[] {300, 600}) {
        Policy policy = Policy.empty().maxAttempts(1).expiry(Duration.ofMillis(1));
        Circuit circuit =
            client
                .circuitBuilder(count + " of " + takes)
                .policy(policy)
                .timeout(Duration.ofMillis(900))
                .build();
        circuit.acquire().fail(Failure.of("down"));
        Circuit.Work<Boolean, InterruptedException> work =
            () -> {
              Thread.sleep(takes);
              return true;
            };
        Waiting.until(() -> FanOut.run(count, () -> circuit.call(work)));
        assertEquals(State.CLOSED, circuit.snapshot().state());
      }
    }
  }

  @Test
  void eightSiblingsPassAHangingProbeAndNoOtherCall() {
    suspend(1);
    Call cancelled = (Call) decide(ask(0), 0);
    assertInstanceOf(Rejection.class, decide(ask(0), 0));
    cancelled.cancel();

    suspend(2); // A new pause keeps the rule.
    assertTrue(((Call) decide(ask(0), 0)).isProbe());
    var siblings = new ArrayList<>(Stream.generate(() -> ask(0)).limit(29).toList());
    assertFalse(siblings.removeIf(sibling -> decide(sibling, 1) != null));
    assertInstanceOf(Rejection.class, decide(ask(1), 1));
    siblings.removeIf(sibling -> decide(sibling, 2) instanceof Call);
    assertEquals(21, siblings.size());
    assertFalse(siblings.removeIf(sibling -> decide(sibling, 7) != null));
    siblings.forEach(sibling -> assertInstanceOf(Rejection.class, decide(sibling, 8)));
  }

  private void suspend(int revision) {
    context.sessions = List.of("s");
    Json suspension =
        Json.of("revision", revision, "sessions", context.sessions, "remaining_ms", 0);
    Json view = Json.of("admit", "all", "generation", 1, "suspension", suspension);
    gate.change(() -> gate.onView(view, true, start));
  }

  private Decider.Ask ask(int second) {
    return new Decider.Ask(judge, start + second * SECOND, 8 * SECOND, 8 * SECOND, null);
  }

  private Admission decide(Decider.Ask ask, int second) {
    long now = start + second * SECOND;
    return gate.get(now, () -> gate.decider.decide(ask, now));
  }
}

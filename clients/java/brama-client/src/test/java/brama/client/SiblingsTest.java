package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Caller;
import brama.client.internal.admission.Decide;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Ticket;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.rejection.Siblings;
import brama.client.internal.api.Client;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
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

  private final Client unstarted = BramaClient.builder().standalone(true).assemble();
  private final CircuitBuilder options = new CircuitBuilder("a", builder -> null);
  private final Gate gate = new Gate(unstarted.runtime.gateContext, options.name);
  private final Handle handle = new Handle(unstarted.classifier(options.rules()), unstarted);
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
    Call cancelled = (Call) decide(caller(0), 0);
    assertInstanceOf(Rejection.class, decide(caller(0), 0));
    cancelled.cancel();

    suspend(2); // A new pause keeps the rule.
    assertTrue(((Call) decide(caller(0), 0)).isProbe());
    var siblings = new ArrayList<>(Stream.generate(() -> caller(0)).limit(29).toList());
    assertFalse(siblings.removeIf(sibling -> decide(sibling, 1) != null));
    assertInstanceOf(Rejection.class, decide(caller(1), 1));
    siblings.removeIf(sibling -> decide(sibling, 2) instanceof Call);
    assertEquals(21, siblings.size());
    assertFalse(siblings.removeIf(sibling -> decide(sibling, 7) != null));
    siblings.forEach(sibling -> assertInstanceOf(Rejection.class, decide(sibling, 8)));
  }

  @Test
  void threeLateRoundsMakeTheSiblingsOfOneProbeWait() {
    for (int round = 1; round <= 8; round++) {
      suspend(round);
      var probe = (Ticket) decide(caller(2 * round), 2 * round);
      assertEquals(round % 4 == 0, decide(caller(2 * round), 2 * round) == null, "round " + round);
      probe.cancelled = true;
      long late = probe.began + 251 * Clock.MILLI;
      gate.change(() -> gate.recorder.end(probe, false, Outcome.IGNORED, null, 0, late));
    }
  }

  @Test
  void aRejectionExcusesOnlyOneRoundOfInterruptedProbes() {
    suspend(1);
    for (Outcome expected : List.of(Outcome.IGNORED, Outcome.FAILURE)) {
      Call probe = (Call) decide(caller(0), 0);
      for (int sibling = 0; sibling < 20; sibling++) {
        decide(new Caller(handle, start, 0, SECOND, null), 0);
      }
      assertEquals(expected, probe.failUnlessLocal(new InterruptedException()));
    }
  }

  @Test
  void parallelProbesAreOneRoundAndAGoodTrialLasts() {
    var rule = new Siblings();
    for (int round = 0; round < 3; round++) {
      for (var siblings : List.of(rule.onProbe(round, false), rule.onProbe(round, false))) {
        assertFalse(siblings.mustWait());
        siblings.onRejected(0);
        assertFalse(siblings.onProbeCancelled(SECOND));
        siblings.onProbeCounted(false);
      }
    }
    rule.onProbe(3, false).onProbeCounted(true);
    assertTrue(rule.onProbe(3, false).mustWait());
    assertFalse(rule.onProbe(4, false).mustWait());
  }

  @Test
  void aRejectionIsNotTheCancellationCauseOfAProbeThatHasWaited() {
    for (boolean hasWaited : new boolean[] {true, false}) {
      var siblings = new Siblings().onProbe(1, hasWaited);
      siblings.onRejected(0);
      assertEquals(!hasWaited, siblings.onProbeCancelled(250 * Clock.MILLI));
    }
  }

  @Test
  void neitherLaterRejectionsNorASlowPermitMakeATimeLimitLookLikeAGroup() {
    for (long waited : new long[] {0, 200, 450}) {
      var siblings = new Siblings().onProbe(1, false);
      siblings.onPermit(waited * Clock.MILLI);
      siblings.onRejected(waited * Clock.MILLI);
      siblings.onRejected((waited + 49) * Clock.MILLI);
      assertFalse(siblings.onProbeCancelled((waited == 0 ? 290 : 500) * Clock.MILLI));
    }
  }

  @Test
  void theRetryDelayGrowsBesideAProbeWhileCallersReturn() {
    suspend(1);
    decide(caller(0), 0);
    int[][] secondsAndDelay = {
      {0, 500}, {1, 2500}, {12, 500}, {13, 2500}, {16, 8500}, {24, 20_000}
    };
    for (int[] step : secondsAndDelay) {
      long delay = ((Rejection) decide(caller(step[0]), step[0])).retryAfter().toMillis();
      assertTrue(delay >= step[1] && delay <= step[1] * 3 / 2, delay + " ms at " + step[0]);
    }
  }

  private void suspend(int revision) {
    unstarted.runtime.gateContext.sessions = List.of("s");
    Json suspension =
        Json.of(
            "revision",
            revision,
            "sessions",
            unstarted.runtime.gateContext.sessions,
            "remaining_ms",
            0);
    Json view = Json.of("admit", "all", "generation", 1, "suspension", suspension);
    gate.change(() -> gate.onView(view, true, start));
  }

  private Caller caller(int second) {
    return new Caller(handle, start + second * SECOND, 8 * SECOND, 8 * SECOND, null);
  }

  private Admission decide(Caller caller, int second) {
    long now = start + second * SECOND;
    return gate.get(now, () -> Decide.decide(gate, caller, now));
  }
}

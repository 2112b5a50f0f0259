package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import brama.client.BramaClient;
import brama.client.CircuitName;
import brama.client.ClientBuilder;
import brama.client.ClientBuilder.Unreachable;
import brama.client.Rejection;
import brama.client.internal.admission.Readiness.Stage;
import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.context.Uplink;
import brama.client.internal.admission.context.ViewSource;
import brama.client.internal.api.Client;
import brama.client.internal.base.ClientStatus;
import brama.client.internal.base.Json;
import brama.client.internal.session.ClientRuntime;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

/**
 * Hands views to one gate, and sets its time. Plain numbers are milliseconds, and fields with times
 * are nanoseconds. See "Readiness" in docs/internals/protocol.md.
 */
class ReadinessTest {
  // The fields of four views. FORCED is a circuit that an operator has opened without an end.
  private static final String CLOSED = "'admit': 'all'";
  private static final String OPEN = "'admit': 'none', 'state': 'open', 'retry_after_ms': 60000";
  private static final String HALF_OPEN = "'admit': 'ask', 'state': 'half_open'";
  private static final String FORCED =
      "'admit': 'none', 'state': 'open', 'mode': {'mode': 'forced_open'}";

  private final Session session = new Session();
  private Gate gate;
  private long now;

  /** Stands in for the part of the client that talks to the cluster. Notes the gate's requests. */
  private static final class Session implements Uplink, ViewSource {
    final List<String> requests = new ArrayList<>();

    /** From this time on, the client is offline: it decides without the cluster. */
    long offlineAt = NEVER;

    /** Until this time, the view counts as out of date, and a call would wait for a new one. */
    long awaitUntil;

    @Override
    public void report(CircuitName circuit, boolean deferrable, boolean regular) {
      requests.add("report");
    }

    @Override
    public void reportWithin(long limit) {}

    @Override
    public void tickSoon(CircuitName circuit) {}

    @Override
    public void register(CircuitName circuit) {
      requests.add("register");
    }

    @Override
    public void acquire(CircuitName circuit) {
      requests.add("acquire");
    }

    @Override
    public boolean isUnreachable() {
      return false;
    }

    @Override
    public long warmUpSince(long askedAt, long now) {
      return 0;
    }

    @Override
    public long need(long now) {
      requests.add("view");
      return awaitUntil;
    }

    @Override
    public long awaitUntil() {
      return awaitUntil;
    }

    @Override
    public long freshUntil() {
      return offlineAt;
    }

    @Override
    public long offlineAt() {
      return offlineAt;
    }

    @Override
    public void searchNodes(long wait) {
      requests.add("search");
    }
  }

  @BeforeEach
  void startWithDefaults() {
    start(builder -> builder);
  }

  @Test
  void anOpenViewPausesUntilTheNextView() {
    view(1, OPEN);
    // The pause is the rest of the 60 s. After them, it is 500 ms until a new view arrives.
    assertEquals(List.of(60_000L, 1L, 500L, 500L), readyInAt(0, 59_999, 60_000, 90_000));
    view(2, HALF_OPEN);
    assertEquals(0, readyIn());
    view(3, FORCED);
    // A pause without an end is given as 5 s, after which the consumer asks again.
    assertEquals(5000, readyIn());
    assertEquals(List.of(), session.requests);
  }

  @Test
  void theBackoffOfAStopHasBounds() {
    // Each pair has a rejection's time to retry, and the backoff that results.
    for (long[] pair : new long[][] {{10, 500}, {3000, 3000}, {60_000, 5000}}) {
      view(1, shedding(true, pair[0]));
      assertEquals(Stage.TRYING, stage());
      reject();
      assertEquals(Stage.PAUSED, stage());
      long start = now / MILLI;
      assertEquals(
          List.of(pair[1], 1L, 0L), readyInAt(start, start + pair[1] - 1, start + pair[1]));
    }
  }

  /** A new view of the same stop keeps the backoff. The stop's end or a new generation ends it. */
  @Test
  void aBackoffEndsOnlyWithItsCause() {
    view(1, shedding(true, 3000));
    reject();
    view(1, shedding(true, 4000));
    assertEquals(3000, readyIn());
    view(1, shedding(false, 3000));
    view(1, shedding(true, 3000));
    assertEquals(0, readyIn());
    reject();
    view(2, shedding(true, 3000));
    assertEquals(0, readyIn());
  }

  /** In an overload, a circuit limits calls but serves many. A rejection then begins no pause. */
  @Test
  void aLimitIsNoPause() {
    view(1, shedding(false, 3000));
    reject();
    assertEquals(Stage.READY, stage());
  }

  @Test
  void aCallThatWouldWaitForAViewIsReady() {
    start(builder -> builder.onUnreachable(Unreachable.REJECT));
    assertEquals(0, readyIn());
    view(1, OPEN);
    session.awaitUntil = 1000 * MILLI;
    // Until 1 s, a call would wait for a new view. Then the old one applies: 60 - 1 = 59 s.
    assertEquals(List.of(0L, 59_000L), readyInAt(999, 1000));
    session.offlineAt = now;
    // An offline client that is set to reject all calls pauses for 1 s at a time.
    assertEquals(1000, readyIn());
    assertEquals(List.of(), session.requests);
  }

  @Test
  void aClientThatAllowsAllCallsOfflineIsReady() {
    start(builder -> builder.onUnreachable(Unreachable.ALLOW));
    view(1, OPEN);
    session.offlineAt = 3000 * MILLI;
    // The open view applies until the client goes offline at 3 s: 60,000 - 2,999 = 57,001 ms.
    assertEquals(List.of(57_001L, 0L), readyInAt(2999, 3000));
  }

  /**
   * A stream is the connection on which a node sends new views by itself. Without one, only a call
   * fetches a new view. So even an open circuit is ready until it rejects a call, and then has a
   * backoff.
   */
  @Test
  void withoutAStreamOnlyARejectionBeginsAPause() {
    start(builder -> builder.stream(false));
    for (String rejecting : List.of(FORCED, OPEN)) {
      now = 0;
      view(1, rejecting);
      assertEquals(0, readyIn());
      reject();
      assertEquals(List.of(5000L, 0L), readyInAt(0, 5000));
    }
    assertEquals(Stage.READY, stage());
    now = 60_000 * MILLI;
    assertEquals(Stage.TRYING, stage());
  }

  /** A waiter is a consumer that sleeps through a pause, and has left a callback to wake it. */
  @Test
  void aWaiterIsWokenOnlyIfThePauseEndsSooner() {
    var wakes = new AtomicInteger();
    view(1, OPEN);
    gate.get(now, () -> gate.readiness.watch(wakes::incrementAndGet, now));
    reject();
    view(1, OPEN);
    assertEquals(0, wakes.get());
    view(2, CLOSED);
    view(2, CLOSED);
    assertEquals(1, wakes.get());
  }

  private void start(UnaryOperator<ClientBuilder> options) {
    ClientBuilder builder = BramaClient.builder().variables(Map.of()).standalone(true);
    try (var client = (Client) options.apply(builder).build()) {
      ClientRuntime parts = client.runtime;
      var status = new ClientStatus(false, parts.log);
      gate =
          new Gate(
              new GateContext(
                  parts.settings,
                  parts.log,
                  parts.stalls,
                  parts.gateContext.alarms,
                  status,
                  parts.pace,
                  session),
              new CircuitName("", "pay"));
      gate.feed = session;
    }
  }

  /**
   * Returns the fields of a view in which an adaptive circuit rejects each call without opening.
   * That is a stop if {@code down} is true, and else an overload.
   */
  private static String shedding(boolean down, long retryAfter) {
    return "'admit': 'all', 'shedding': {'share': 0}, 'rejection': {'down': %s, 'retry_after_ms': %d}"
        .formatted(down, retryAfter);
  }

  /** Hands the gate a view with these fields, at the present time. */
  private void view(long generation, String fields) {
    Json view =
        Json.parse(("{'generation': " + generation + ", " + fields + "}").replace('\'', '"'));
    gate.get(
        now,
        () -> {
          gate.setView(view, now);
          return true;
        });
  }

  /** Makes a call that cannot wait, and checks that it is rejected. */
  private void reject() {
    var caller = new Caller(null, now, 0, NEVER, null);
    assertInstanceOf(Rejection.class, gate.get(now, () -> Decide.decide(gate, caller, now)));
  }

  private long readyIn() {
    return gate.get(now, () -> gate.readiness.readyIn(now)) / MILLI;
  }

  private Stage stage() {
    return gate.get(now, () -> gate.readiness.stage(now));
  }

  /** Sets the time to each of these values in turn, and returns the pause at each. */
  private List<Long> readyInAt(long... times) {
    var pauses = new ArrayList<Long>();
    for (long time : times) {
      now = time * MILLI;
      pauses.add(readyIn());
    }
    return pauses;
  }
}

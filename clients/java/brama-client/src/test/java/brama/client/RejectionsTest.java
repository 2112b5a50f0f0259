package brama.client;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.rejection.RejectionKind;
import brama.client.internal.admission.rejection.RejectionLog;
import brama.client.internal.api.Client;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Log;
import brama.client.internal.base.Threads;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.ReasonRedactor;
import brama.client.junit.BramaExtension;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.ExtendWith;

/** What rejections, statuses, events and the log say about an outage. */
@Timeout(120)
@ExtendWith(BramaExtension.class)
final class RejectionsTest {
  private static final Logger LOGGER = Logger.getLogger("brama");
  private static final String OPEN = "(open): its calls have failed, or somebody has opened it";
  private static final String LAST = ". The last failure in this process: ";

  private final List<String> lines = new CopyOnWriteArrayList<>();
  private final Handler handler =
      new Handler() {
        @Override
        public void publish(LogRecord record) {
          // The clients of other tests can still be writing.
          if (record.getMessage().matches("the circuit logged.*|\\d+ more circuits.*")) {
            lines.add(record.getLevel() + " " + record.getMessage());
          }
        }

        @Override
        public void flush() {}

        @Override
        public void close() {}
      };

  @BeforeEach
  void listen() {
    LOGGER.addHandler(handler);
    LOGGER.setUseParentHandlers(false);
  }

  @AfterEach
  void stopListening() {
    LOGGER.removeHandler(handler);
    LOGGER.setUseParentHandlers(true);
  }

  private static RejectedException rejection(Circuit circuit) {
    return assertThrows(RejectedException.class, circuit::acquire);
  }

  private void awaitLines(List<String> expected) throws InterruptedException {
    Waiting.until(() -> lines.size() >= expected.size());
    assertEquals(expected, lines);
    lines.clear();
  }

  @Test
  void anOutageWithProbesHasOnePairOfLinesAndEvents(BramaClient client) throws Exception {
    Policy policy = Policy.empty().maxAttempts(2).expiry(Duration.ofHours(1));
    Circuit circuit = client.circuitBuilder("logged").policy(policy).build();
    var events = new LinkedBlockingQueue<Event>();
    client.subscribe(
        new EventFilter(Set.of(), Set.of(), Set.of("condition_change"), null), events::add);
    for (String condition : List.of("healthy", "failing")) {
      assertEquals(condition, circuit.status().join().condition());
      circuit.acquire().fail(Failure.of("PRIVATE"));
    }
    for (int round = 0; round < 3; round++) {
      assertEquals("open", rejection(circuit).rejectionCause());
      assertEquals("down", circuit.status().join().condition());
      circuit.open(null, Duration.ofMillis(1)).join();
      Waiting.until(() -> circuit.snapshot().state() == State.HALF_OPEN);
      Call probe = circuit.acquire();
      assertEquals("half_open", rejection(circuit).rejectionCause());
      if (round < 2) {
        probe.fail(Failure.of("PRIVATE"));
      } else {
        probe.succeed();
      }
    }
    awaitLines(
        List.of(
            "WARNING the circuit logged rejects calls " + OPEN + LAST + "PRIVATE",
            "INFO the circuit logged admits calls again"));
    assertEquals("down", events.take().condition());
    assertEquals("healthy", events.take().condition());
  }

  @Test
  void theLogHasTheCleanedTextThatTheReasonLacks(BramaClient client) throws Exception {
    Circuit circuit = client.circuitBuilder("logged").policy(Policy.empty().maxAttempts(2)).build();
    circuit.acquire().fail(new IOException("the first"));
    circuit.acquire().fail(new IOException("login of ann: password=hunter2\nsecond line"));
    assertEquals("IOException", rejection(circuit).rejection().reason());
    awaitLines(
        List.of(
            "WARNING the circuit logged rejects calls "
                + OPEN
                + LAST
                + "IOException: login of ann: password=***"));
  }

  @Test
  void anOldFailureExplainsNoRejection() throws Exception {
    var log = new RejectionLog(new Log(new Threads(), new ReasonRedactor()));
    var entry = new RejectionLog.Entry(new CircuitName("", "logged"));
    entry.onFailure(new Cause("IOException", "long ago", "", null), 0);
    log.note(entry, RejectionKind.OPEN, "why", 61 * Clock.SECOND);
    awaitLines(List.of("WARNING the circuit logged rejects calls (open): why"));
  }

  @Test
  void theEndOfARampIsLoggedWithoutACall(BramaClient client) throws Exception {
    Circuit circuit = client.circuit("logged");
    Gate gate = ((Client) client).runtime.gates.get(circuit.name());
    circuit.open(null, Duration.ofHours(1)).join();
    rejection(circuit);
    Json view = Json.of("admit", "all", "generation", 1, "ramp", Json.of("total_ms", 300));
    // The mode keeps the offline breaker of a standalone client from deciding.
    view.put("mode", Json.of("mode", "normal"));
    gate.change(() -> gate.setView(view, Clock.read()));
    awaitLines(
        List.of(
            "WARNING the circuit logged rejects calls " + OPEN,
            "INFO the circuit logged admits calls again"));
  }

  @Test
  void aFlappingCircuitEndsWithATrueLine() throws Exception {
    var log = new RejectionLog(new Log(new Threads(), new ReasonRedactor()));
    var entry = new RejectionLog.Entry(new CircuitName("", "logged"));
    for (long now = 0; now < 100; now++) {
      log.note(entry, null, "", now);
      log.note(entry, RejectionKind.RAMP, "why " + now, now);
      log.tick(now);
    }
    log.tick(RejectionLog.PERIOD + 1);
    awaitLines(
        List.of(
            "WARNING the circuit logged rejects calls (ramp): why 0",
            "INFO the circuit logged admits calls again",
            "WARNING the circuit logged rejects calls (ramp): why 99"));
  }

  @Test
  void manyCircuitsDoNotFloodTheLog() throws Exception {
    var log = new RejectionLog(new Log(new Threads(), new ReasonRedactor()));
    var entries =
        IntStream.range(0, 1000)
            .mapToObj(name -> new RejectionLog.Entry(new CircuitName("", "logged" + name)))
            .toList();
    entries.forEach(entry -> log.note(entry, RejectionKind.HOLD, "why", 0));
    entries.forEach(entry -> log.note(entry, null, "", 1));
    log.tick(RejectionLog.PERIOD);
    var expected = new ArrayList<String>();
    IntStream.range(0, 20)
        .forEach(
            name ->
                expected.add("WARNING the circuit logged" + name + " rejects calls (hold): why"));
    expected.add("WARNING 980 more circuits reject calls");
    expected.add("INFO 980 more circuits admit calls again");
    IntStream.range(0, 20)
        .forEach(name -> expected.add("INFO the circuit logged" + name + " admits calls again"));
    awaitLines(expected);
  }

  @Test
  void eachCauseSurvivesSerializationUnderItsReleasedTypeName() throws Exception {
    var rejection = new Rejection(new CircuitName("", "a"), State.CLOSED, null, null);
    for (RejectionKind kind : RejectionKind.values()) {
      var bytes = new ByteArrayOutputStream();
      try (var out = new ObjectOutputStream(bytes)) {
        out.writeObject(new Constructors().rejected(rejection, kind.name(), "why", null));
      }
      assertTrue(bytes.toString(ISO_8859_1).contains("brama.client.RejectionCause"));
      try (var in = new ObjectInputStream(new ByteArrayInputStream(bytes.toByteArray()))) {
        assertEquals(Json.nameOf(kind), ((RejectedException) in.readObject()).rejectionCause());
      }
    }
  }
}

package brama.client;

import static io.opentelemetry.api.common.AttributeKey.stringKey;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.admission.Gate;
import brama.client.internal.api.Client;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import io.opentelemetry.api.common.Attributes;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.sdk.metrics.data.MetricData;
import io.opentelemetry.sdk.testing.junit5.OpenTelemetryExtension;
import io.opentelemetry.sdk.trace.data.SpanData;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;
import org.junit.jupiter.api.extension.RegisterExtension;

/** What the in-memory exporters of OpenTelemetry's SDK get from a client. */
@Timeout(120)
final class TelemetryTest {
  @RegisterExtension static final OpenTelemetryExtension SDK = OpenTelemetryExtension.create();

  private final List<Outcome> outcomes = new ArrayList<>();
  private final ClientBuilder builder =
      BramaClient.builder().variables(Map.of()).onCall((_, outcome, _) -> outcomes.add(outcome));
  private final Span span = SDK.getOpenTelemetry().getTracer("test").spanBuilder("r").startSpan();

  /** The extension drops all instruments before each test, so these must be made afterwards. */
  @BeforeEach
  void enable() {
    BramaTelemetry.enable(builder, SDK.getOpenTelemetry());
  }

  private static Optional<MetricData> metric(String name) {
    return SDK.getMetrics().stream().filter(each -> each.getName().equals(name)).findAny();
  }

  private SpanData endSpan() {
    span.end();
    return SDK.getSpans().getFirst();
  }

  private static Attributes attributes(String... pairs) {
    var all = Attributes.builder();
    for (int i = 0; i < pairs.length; i += 2) {
      all.put("brama." + pairs[i], pairs[i + 1]);
    }
    return all.build();
  }

  @Test
  void aFailoverLeavesTheRejectionOnTheSpan() {
    try (BramaClient client = builder.standalone(true).build();
        var _ = span.makeCurrent()) {
      Circuit first = client.circuitBuilder("first").scope("eu").build();
      first.open(null, Duration.ofHours(1)).join();
      assertNull(assertThrows(RejectedException.class, first::acquire).sheddingCause());
      client.circuit("second").run(() -> {});
    }
    assertEquals(List.of(Outcome.REJECTED, Outcome.SUCCESS), outcomes);
    SpanData data = endSpan();
    Attributes succeeded = attributes("circuit", "second", "outcome", "success");
    Attributes cause = attributes("rejection.cause", "open", "rejection.circuit", "first");
    assertEquals(succeeded.toBuilder().putAll(cause).build().asMap(), data.getAttributes().asMap());
    Attributes rejected =
        attributes(
            "circuit", "first", "scope", "eu", "outcome", "rejected", "rejection.cause", "open");
    assertEquals("brama.rejected", data.getEvents().getFirst().getName());
    assertEquals(rejected, data.getEvents().getFirst().getAttributes());
    var calls = metric("brama.calls").orElseThrow().getLongSumData().getPoints();
    assertEquals(2, calls.size());
    assertTrue(calls.stream().anyMatch(point -> point.getAttributes().equals(rejected)));
    var times = metric("brama.call.duration").orElseThrow().getHistogramData().getPoints();
    assertEquals(List.of(succeeded), times.stream().map(point -> point.getAttributes()).toList());
    assertEquals(300.0, times.iterator().next().getBoundaries().getLast());
  }

  @Test
  void aStreamMarksTheSpanOfItsAdmission() {
    try (BramaClient client = builder.standalone(true).build()) {
      Stream<Integer> items;
      try (var _ = span.makeCurrent()) {
        items = client.circuit("model").stream(() -> Stream.of(1, 2));
      }
      assertEquals(List.of(1, 2), items.toList());
    }
    assertEquals("success", endSpan().getAttributes().get(stringKey("brama.outcome")));
  }

  @Test
  @EnabledIfEnvironmentVariable(named = "BRAMA_BIN", matches = ".+")
  void sheddingNamesItsCauseAndTheClientIsOnline() throws Exception {
    Duration minute = Duration.ofMinutes(1);
    builder.endpoints("127.0.0.1:" + LocalNode.start()).timeout(minute).unreachableAfter(minute);
    try (Client client = NoStalls.build(builder);
        var _ = span.makeCurrent()) {
      Circuit circuit = client.circuit("model");
      circuit.register().join();
      Waiting.until(() -> circuit.snapshot().shared() && metric("brama.online").isPresent());
      var online = metric("brama.online").orElseThrow().getLongGaugeData().getPoints();
      assertEquals(1, online.iterator().next().getValue());

      // The revision is so high that no view of the node replaces this one.
      Json view = Json.of("revision", 1_000_000, "admit", "all", "generation", 1);
      view.put("shedding", Json.of("share", 0)).put("rejection", Json.of("cause", "quota"));
      Gate gate = client.runtime.gates.use(circuit.name()).gate();
      gate.change(() -> gate.onView(Json.parse(Json.write(view)), true, Clock.read()));
      var rejected = assertThrows(RejectedException.class, circuit::acquire);
      assertEquals("shedding", rejected.rejectionCause());
      assertEquals("quota", rejected.sheddingCause());
    }
    assertEquals("quota", endSpan().getAttributes().get(stringKey("brama.rejection.cause")));
  }
}

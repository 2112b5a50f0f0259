package brama.client;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Telemetry;
import io.opentelemetry.api.OpenTelemetry;
import io.opentelemetry.api.common.AttributeKey;
import io.opentelemetry.api.common.Attributes;
import io.opentelemetry.api.metrics.DoubleHistogram;
import io.opentelemetry.api.metrics.LongCounter;
import io.opentelemetry.api.metrics.LongGauge;
import io.opentelemetry.api.metrics.Meter;
import io.opentelemetry.api.trace.Span;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Records the calls of a client as OpenTelemetry metrics, and on the caller's span. Only a program
 * that uses this class needs {@code opentelemetry-api}.
 */
public final class BramaTelemetry {
  private static final List<Double> BUCKETS =
      List.of(
          0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0);

  private static final AttributeKey<String> CIRCUIT = AttributeKey.stringKey("brama.circuit");
  private static final AttributeKey<String> OUTCOME = AttributeKey.stringKey("brama.outcome");

  private BramaTelemetry() {}

  /** Turns OpenTelemetry on, and returns {@code builder}. The program's own hooks still run. */
  public static ClientBuilder enable(ClientBuilder builder, OpenTelemetry openTelemetry) {
    Meter meter = openTelemetry.getMeter("brama");
    builder.options.telemetry =
        new Instruments(
            meter.counterBuilder("brama.calls").build(),
            meter
                .histogramBuilder("brama.call.duration")
                .setUnit("s")
                .setExplicitBucketBoundariesAdvice(BUCKETS)
                .build(),
            meter.gaugeBuilder("brama.online").ofLongs().build());
    return builder;
  }

  private record Instruments(LongCounter calls, DoubleHistogram durations, LongGauge connectivity)
      implements Telemetry {
    @Override
    public Object currentSpan() {
      return Span.current();
    }

    @Override
    public void onCall(
        CircuitName circuit,
        Outcome outcome,
        long duration,
        @Nullable Object spanOfCall,
        @Nullable String cause) {
      Span span = spanOfCall instanceof Span own && own.isRecording() ? own : Span.getInvalid();
      String name = circuit.identifier();
      Attributes labels = Attributes.of(CIRCUIT, name, OUTCOME, Json.nameOf(outcome));
      span.setAllAttributes(labels);
      if (!circuit.scope().isEmpty()) {
        labels = labels.toBuilder().put("brama.scope", circuit.scope()).build();
      }
      if (cause == null) {
        durations.record((double) duration / Clock.SECOND, labels);
      } else {
        labels = labels.toBuilder().put("brama.rejection.cause", cause).build();
        // A failover overwrites the first two attributes of the span, but leaves these in place.
        span.setAttribute("brama.rejection.cause", cause)
            .setAttribute("brama.rejection.circuit", name)
            .addEvent("brama.rejected", labels);
      }
      calls.add(1, labels);
    }

    @Override
    public void onConnectivity(boolean online) {
      connectivity.set(online ? 1 : 0);
    }
  }
}

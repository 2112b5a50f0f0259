package brama.client.internal.base;

import brama.client.CircuitName;
import brama.client.Outcome;
import org.jspecify.annotations.Nullable;

/** What the client tells OpenTelemetry. It names no type of that library, which can be absent. */
public interface Telemetry {
  Object currentSpan();

  /** {@code duration} is in nanoseconds. {@code cause} is null unless the call was rejected. */
  void onCall(
      CircuitName circuit,
      Outcome outcome,
      long duration,
      @Nullable Object span,
      @Nullable String cause);

  void onConnectivity(boolean online);
}

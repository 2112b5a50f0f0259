package brama.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * Why a circuit has not admitted a call.
 *
 * @param circuit the circuit
 * @param state its state, which is closed during a ramp, shedding or a wait for the cluster
 * @param reason mostly the last failure, which can come from another program
 * @param retryAfter when to try again; null if only an operator ends the rejections
 */
public record Rejection(
    CircuitName circuit, State state, @Nullable String reason, @Nullable Duration retryAfter)
    implements Admission {
  /** Leaves the reason out, since that can be private. */
  @Override
  public String toString() {
    return "Rejection[circuit=" + circuit + ", state=" + state + ", retryAfter=" + retryAfter + "]";
  }
}

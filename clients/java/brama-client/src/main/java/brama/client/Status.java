package brama.client;

import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * A circuit in the cluster. A standalone client has the figures of its own calls.
 *
 * @param state the state
 * @param failureCount the failures in a row
 * @param successes the total of the fleet
 * @param failures the total of the fleet
 * @param rejected the total of the fleet
 * @param data all fields of {@code Circuit} in types.proto, as maps, lists, texts and numbers
 */
public record Status(
    State state,
    long failureCount,
    long successes,
    long failures,
    long rejected,
    Map<String, Object> data) {
  /** Returns {@code healthy}, {@code failing}, {@code limited}, {@code down} or {@code forced}. */
  public @Nullable String condition() {
    return data.get("condition") instanceof String condition ? condition : null;
  }

  /** Returns the condition that events tell, which is never {@code failing}. */
  public @Nullable String replicatedCondition() {
    return data.get("replicated_condition") instanceof String condition ? condition : null;
  }
}

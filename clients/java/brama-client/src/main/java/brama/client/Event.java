package brama.client;

import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * An event of the cluster.
 *
 * @param type such as {@code circuit_opened}. {@code gap} says that events are no longer kept
 * @param circuit null if the event is not about a circuit
 * @param cursor for {@link EventFilter#after}
 * @param data all fields of events.proto, as maps, lists, texts and numbers
 */
public record Event(
    String type, @Nullable CircuitName circuit, String cursor, Map<String, Object> data) {
  /**
   * Returns the condition after an event that {@code condition_change} or {@code condition_updated}
   * selects: {@code healthy}, {@code limited}, {@code down} or {@code forced}. Null for most other
   * events.
   */
  public @Nullable String condition() {
    return data.get("condition") instanceof String condition ? condition : null;
  }

  /**
   * Returns the name of a newer type, such as {@code suspension_started}, or null. A cluster below
   * feature level 15 gives these events the type {@code configured}.
   */
  public @Nullable String subtype() {
    return data.get("subtype") instanceof String subtype ? subtype : null;
  }
}

package brama.client;

import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/**
 * Chooses events. An empty set chooses all.
 *
 * @param circuits the circuits
 * @param scopes the scopes
 * @param types such as {@code circuit_opened}, or the group {@code condition_change}
 * @param after the cursor of the last event that the program has; null to begin now
 */
public record EventFilter(
    Set<CircuitName> circuits, Set<String> scopes, Set<String> types, @Nullable String after) {
  /** Copies the sets. */
  public EventFilter {
    circuits = Set.copyOf(circuits);
    scopes = Set.copyOf(scopes);
    types = Set.copyOf(types);
  }

  /** Chooses all events of these circuits from now on, or of all circuits if there are none. */
  public static EventFilter of(CircuitName... circuits) {
    return new EventFilter(Set.copyOf(List.of(circuits)), Set.of(), Set.of(), null);
  }
}

package brama.client;

import java.util.Map;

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
    Map<String, Object> data) {}

package brama.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * What a process knows about a circuit.
 *
 * @param state the state of the cluster, or of the offline breaker while that decides
 * @param mode the mode of an operator
 * @param generation changes with the state in the cluster; 0 before the first view
 * @param reason why calls are rejected
 * @param retryAfter how long an open circuit stays open; null if it is not open, or has no end
 * @param failureCount the failures in a row of this process
 * @param admittedShare below 1 while a closed circuit ramps up or sheds calls
 * @param shared whether the cluster decides, and not the offline breaker
 */
public record Snapshot(
    State state,
    Mode mode,
    long generation,
    @Nullable String reason,
    @Nullable Duration retryAfter,
    long failureCount,
    double admittedShare,
    boolean shared) {}

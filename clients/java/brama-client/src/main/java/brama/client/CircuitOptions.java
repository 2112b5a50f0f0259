package brama.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * What a program has set in the builder of a circuit.
 *
 * @param timeout null for none
 */
record CircuitOptions(
    CircuitName name,
    Registration.Declaration declaration,
    Classifier.Rules rules,
    @Nullable Duration timeout) {}

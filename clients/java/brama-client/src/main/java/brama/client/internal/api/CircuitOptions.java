package brama.client.internal.api;

import brama.client.CircuitName;
import brama.client.internal.admission.Registration;
import brama.client.internal.outcome.Classifier;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * What a program has set in the builder of a circuit.
 *
 * @param timeout null for none
 */
public record CircuitOptions(
    CircuitName name,
    Registration.Declaration declaration,
    Classifier.Rules rules,
    @Nullable Duration timeout) {}

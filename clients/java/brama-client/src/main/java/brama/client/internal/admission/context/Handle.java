package brama.client.internal.admission.context;

import brama.client.internal.outcome.Classifier;

/**
 * What a running call keeps of the {@code Circuit} that has admitted it. Several of these can share
 * a gate, each with its own rules for errors.
 *
 * @param use the client keeps the gate for as long as anything refers to this object
 */
public record Handle(Classifier classifier, Object use) {}

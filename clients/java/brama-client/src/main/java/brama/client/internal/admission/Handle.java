package brama.client.internal.admission;

import brama.client.internal.outcome.Classifier;

/**
 * What each call keeps of the program's handle of a circuit.
 *
 * @param classifier has the rules of the handle
 * @param use keeps the client from forgetting the gate, for as long as it is reachable
 */
public record Handle(Classifier classifier, Object use) {}

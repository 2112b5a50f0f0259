package brama.client.internal.admission;

import brama.client.internal.outcome.Classifier;

/**
 * What a running call keeps of its <i>handle</i>. A handle is the object through which the program
 * uses a circuit.
 *
 * <p>A program can make several handles of one circuit, each with its own rules for which errors
 * count as failures. These handles share one {@link Gate}, the object that has the circuit's state
 * in this process. To free memory, the client forgets a gate that nothing uses any more. That must
 * not happen while a call runs.
 *
 * @param classifier applies the handle's rules to the error or the result of a call
 * @param use a marker object. The client keeps the gate for as long as anything refers to this
 *     object
 */
public record Handle(Classifier classifier, Object use) {}

package brama.client.internal.admission;

import brama.client.internal.outcome.Classifier;

/**
 * What each call keeps of the <i>handle</i>: the object through which the program uses a circuit.
 *
 * <p>A program can make several handles of one circuit, each with its own rules for which errors
 * count. They share one {@link Gate}, which has the circuit's state in this process. The client can
 * forget a gate that nothing uses, so a running call must keep it in use.
 *
 * @param classifier has the rules of the handle
 * @param use keeps the client from forgetting the gate, for as long as it is reachable
 */
public record Handle(Classifier classifier, Object use) {}

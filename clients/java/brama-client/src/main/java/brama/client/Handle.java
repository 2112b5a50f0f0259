package brama.client;

/**
 * What each call keeps of the program's handle of a circuit.
 *
 * @param classifier has the rules of the handle
 * @param use keeps the client from forgetting the gate, for as long as it is reachable
 */
record Handle(Classifier classifier, Object use) {}

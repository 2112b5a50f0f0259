package brama.client.internal.admission.context;

import brama.client.internal.outcome.Classifier;

/**
 * The part of a {@code Circuit} object that its running calls need. Several such objects can share
 * one gate, each with its own rules for errors.
 *
 * @param use the client keeps the gate for as long as anything refers to this object
 */
public record Handle(Classifier classifier, Object use) {}

package brama.client;

/** The answer of a circuit to a caller. */
public sealed interface Admission permits Call, Rejection {}

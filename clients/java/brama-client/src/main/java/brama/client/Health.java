package brama.client;

import org.jspecify.annotations.Nullable;

/**
 * How a client is doing.
 *
 * @param connected whether a node with a quorum keeps the circuits current
 * @param dropped the number of outcomes that the client has given up
 * @param lastError the last trouble with the cluster, such as a refused connection or policy
 */
public record Health(boolean connected, long dropped, @Nullable String lastError) {}

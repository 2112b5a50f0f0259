/**
 * A circuit breaker that all processes of a service share. Begin at {@link
 * brama.client.BramaClient}. All types are safe for any thread, except builders.
 */
@NullMarked
package brama.client;

import org.jspecify.annotations.NullMarked;

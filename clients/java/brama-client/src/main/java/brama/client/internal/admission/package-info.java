/**
 * Decides about the calls of one circuit, and counts them. It opens no socket and starts no thread:
 * a gate asks the session through {@link Uplink} and {@link ViewSource}.
 */
@NullMarked
package brama.client.internal.admission;

import org.jspecify.annotations.NullMarked;

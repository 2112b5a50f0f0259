/**
 * Decides about the calls of one circuit, and counts them. Start with {@link Gate}, {@link Decide},
 * {@link Ticket} and {@link Recorder}. docs/internals/protocol.md has the terms.
 *
 * <p>The package opens no socket and starts no thread. A gate asks for such work through the
 * interfaces in {@code context}.
 */
@NullMarked
package brama.client.internal.admission;

import org.jspecify.annotations.NullMarked;

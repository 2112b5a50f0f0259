/**
 * Decides about the calls of one circuit, and counts them.
 *
 * <p>The rules of a circuit run in the cluster, but a call must not wait for a request to it. So
 * each process has a {@link Gate} for each circuit, which decides from memory. It keeps the
 * <i>view</i>: what a node last told this client to do. {@link Decide} admits a call and gives it a
 * {@link Ticket}, and {@link Recorder} counts its end for the next report.
 *
 * <p>The package opens no socket and starts no thread. A gate asks the rest of the client for such
 * work through {@link Uplink} and {@link ViewSource}.
 */
@NullMarked
package brama.client.internal.admission;

import org.jspecify.annotations.NullMarked;

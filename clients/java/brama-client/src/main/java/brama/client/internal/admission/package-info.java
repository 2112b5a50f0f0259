/**
 * Decides about the calls of one circuit, and counts them.
 *
 * <p>The rules of a circuit run in the cluster, but a call must not wait for a request to the
 * cluster. So each process has one {@link Gate} for each circuit, which decides from memory. The
 * gate keeps the <i>view</i>: what a node last told this client to do with the circuit's calls.
 * {@link Decide} admits or rejects a call by that view. An admitted call gets a {@link Ticket},
 * through which the program later tells how the call has ended. {@link Recorder} counts that
 * outcome for the next report to the cluster.
 *
 * <p>The package opens no socket and starts no thread. A gate asks the rest of the client for such
 * work: through {@link Uplink} to send requests, and through {@link ViewSource} to get views.
 */
@NullMarked
package brama.client.internal.admission;

import org.jspecify.annotations.NullMarked;

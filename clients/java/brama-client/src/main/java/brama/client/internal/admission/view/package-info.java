/**
 * The <i>view</i>: the message in which a node of the cluster tells a client what to do with a
 * circuit.
 *
 * <p>Clients do not run the rules of a policy. They obey the {@link View}, which says whether to
 * admit calls and when to report them. Each admitted call keeps an {@link Origin}, which says in
 * which state of the circuit it was admitted. So the outcome of a call that ends late cannot change
 * a newer state. This package has only these values, and makes no decision.
 */
@NullMarked
package brama.client.internal.admission.view;

import org.jspecify.annotations.NullMarked;

/** The circuit breaker that a gate uses while the cluster cannot decide for it. */
@NullMarked
package brama.client.internal.admission.offline;

import org.jspecify.annotations.NullMarked;

/**
 * Turns an error or a result into an outcome, a class, a reason and facts. It knows neither
 * circuits nor the network.
 */
@NullMarked
package brama.client.internal.outcome;

import org.jspecify.annotations.NullMarked;

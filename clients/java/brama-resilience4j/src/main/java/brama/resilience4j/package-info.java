/**
 * Circuit breakers of Resilience4j whose state a fleet shares. Begin at {@link
 * brama.resilience4j.BramaCircuitBreakerRegistry}.
 */
@NullMarked
package brama.resilience4j;

import org.jspecify.annotations.NullMarked;

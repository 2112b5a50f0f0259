/** Shares the circuit breakers of a Spring Boot application, if {@code brama.endpoints} is set. */
@NullMarked
package brama.spring;

import org.jspecify.annotations.NullMarked;

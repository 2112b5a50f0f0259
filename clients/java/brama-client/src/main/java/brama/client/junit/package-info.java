/** Support for tests with JUnit 5. */
@NullMarked
package brama.client.junit;

import org.jspecify.annotations.NullMarked;

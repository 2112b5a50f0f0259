/** When calls are rejected instead of waiting, what they are told, and what the log says. */
@NullMarked
package brama.client.internal.admission.rejection;

import org.jspecify.annotations.NullMarked;

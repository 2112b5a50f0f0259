/** What a rejected call is told, and what the log says about it. */
@NullMarked
package brama.client.internal.admission.rejection;

import org.jspecify.annotations.NullMarked;

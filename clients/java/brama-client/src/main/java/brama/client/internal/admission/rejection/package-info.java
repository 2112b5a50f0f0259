/**
 * What a rejection tells: its cause, its time to retry and its line in the log. It knows no gate.
 */
@NullMarked
package brama.client.internal.admission.rejection;

import org.jspecify.annotations.NullMarked;

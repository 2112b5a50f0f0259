/** Collects the outcomes of a circuit, and encodes them for a report. */
@NullMarked
package brama.client.internal.admission.items;

import org.jspecify.annotations.NullMarked;

/**
 * Collects the outcomes of a circuit, and encodes them as the items of a report. It knows no gate.
 */
@NullMarked
package brama.client.internal.admission.items;

import org.jspecify.annotations.NullMarked;

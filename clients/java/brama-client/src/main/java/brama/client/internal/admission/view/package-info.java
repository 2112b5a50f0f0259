/** What a node says about a circuit. It knows no gate. */
@NullMarked
package brama.client.internal.admission.view;

import org.jspecify.annotations.NullMarked;

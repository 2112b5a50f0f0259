/** The values that a node sends about a circuit. This package makes no decision. */
@NullMarked
package brama.client.internal.admission.view;

import org.jspecify.annotations.NullMarked;

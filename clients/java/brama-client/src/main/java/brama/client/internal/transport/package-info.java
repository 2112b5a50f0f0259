/** Connections, TLS and the choice of a node. It knows neither circuits nor outcomes. */
@NullMarked
package brama.client.internal.transport;

import org.jspecify.annotations.NullMarked;

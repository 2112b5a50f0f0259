/**
 * The clock, stalls, threads, the log, the settings and the protocol's JSON. It knows no circuits.
 * The public records, enums and exceptions of {@code brama.client} count as this layer.
 */
@NullMarked
package brama.client.internal.base;

import org.jspecify.annotations.NullMarked;

/**
 * The private parts of the client, in layers. This is no API: any release can change it. From the
 * lowest, the layers are {@code base}, {@code outcome}, {@code admission}, {@code transport},
 * {@code session} and {@code api}. No layer uses a higher one, which {@code LayersTest} checks.
 */
@NullMarked
package brama.client.internal;

import org.jspecify.annotations.NullMarked;

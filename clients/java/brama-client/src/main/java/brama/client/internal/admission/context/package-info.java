/** What a gate needs from the rest of the client: settings, views, and a way to send requests. */
@NullMarked
package brama.client.internal.admission.context;

import org.jspecify.annotations.NullMarked;

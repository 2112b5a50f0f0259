/** What the client shares with its adapters. This is no API: any release can change it. */
@NullMarked
package brama.client.internal;

import org.jspecify.annotations.NullMarked;

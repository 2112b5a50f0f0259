/**
 * Implements the public interfaces: guards, commands and subscriptions. No other layer knows it.
 */
@NullMarked
package brama.client.internal.api;

import org.jspecify.annotations.NullMarked;

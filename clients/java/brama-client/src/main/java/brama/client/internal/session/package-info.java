/**
 * Watches views, sends reports, registers circuits and asks for permits. It does not know how a
 * program guards its work.
 */
@NullMarked
package brama.client.internal.session;

import org.jspecify.annotations.NullMarked;

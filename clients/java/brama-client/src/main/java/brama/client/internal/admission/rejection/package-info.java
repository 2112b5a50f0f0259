/**
 * What a rejected call is told, and what the log says about it.
 *
 * <p>{@link RejectionKind} is the cause. {@link Advice} and {@link Backlog} compute times to retry,
 * so that rejected jobs do not all return at once. {@link RejectionLog} writes a few lines for
 * thousands of rejections. This package does not decide which calls are rejected.
 */
@NullMarked
package brama.client.internal.admission.rejection;

import org.jspecify.annotations.NullMarked;

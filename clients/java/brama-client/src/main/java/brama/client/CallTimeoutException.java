package brama.client;

import brama.client.internal.base.Clock;
import org.jspecify.annotations.Nullable;

/** A call has passed the {@code timeout} or the {@code streamTimeout} of its circuit. */
public final class CallTimeoutException extends RuntimeException {
  private static final long serialVersionUID = 1;

  CallTimeoutException(long timeout, @Nullable Throwable cause) {
    super("timed out after " + timeout / Clock.MILLI + " ms", cause);
  }
}

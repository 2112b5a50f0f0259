package brama.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/** A call has passed the timeout of its circuit. */
public final class CallTimeoutException extends RuntimeException {
  private static final long serialVersionUID = 1;

  CallTimeoutException(Duration timeout, @Nullable Throwable cause) {
    super("timed out after " + timeout.toMillis() + " ms", cause);
  }
}

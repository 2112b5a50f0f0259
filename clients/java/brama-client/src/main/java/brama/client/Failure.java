package brama.client;

import java.time.Duration;
import org.jspecify.annotations.Nullable;

/**
 * Describes a failed call.
 *
 * @param reason the whole fleet can read its first line, without the secrets that patterns find
 * @param errorClass chooses a rule of the policy, such as {@code 503}. At most 64 bytes count
 * @param retryAfter how long the dependency wants no calls, for {@code honorRetryAfter}
 */
public record Failure(String reason, @Nullable String errorClass, @Nullable Duration retryAfter) {
  /** The class of calls that have passed a deadline. */
  public static final String TIMEOUT = "timeout";

  /** Returns a failure without a class. */
  public static Failure of(String reason) {
    return new Failure(reason, null, null);
  }
}

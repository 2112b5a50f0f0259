package brama.client;

import brama.client.internal.outcome.Responses;
import org.jspecify.annotations.Nullable;

/**
 * Reads the responses of the JDK, OkHttp, Retrofit, Feign, Apache's HttpClient, Spring and JAX-RS.
 * A circuit judges these by itself, so this class is for a program's own rule that adds to that. It
 * reads only the status and the headers, and needs none of these libraries.
 */
public final class HttpResponses {

  private HttpResponses() {}

  /** Returns the HTTP status, or 0 if {@code result} is no response of a known library. */
  public static int statusOf(@Nullable Object result) {
    return Responses.statusOf(result);
  }

  /**
   * Returns a failure for 429, a status from 500, and a 403 with {@code Retry-After}, and null for
   * any other result. The status is its class.
   */
  public static @Nullable Failure failureOf(@Nullable Object result) {
    return Responses.failureOf(result);
  }

  /** Returns whether {@link #failureOf} finds a failure. */
  public static boolean isFailure(@Nullable Object result) {
    return failureOf(result) != null;
  }
}

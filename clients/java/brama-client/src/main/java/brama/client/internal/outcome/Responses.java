package brama.client.internal.outcome;

import brama.client.Failure;
import brama.client.internal.base.Throwables;
import brama.client.internal.base.Types;
import java.lang.reflect.Method;
import java.net.http.HttpHeaders;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Reads the status of the HTTP responses of known libraries, and the failure that it means. */
public final class Responses {
  /** Spring and Apache keep the number in a further object. */
  private static final int MAX_STEPS = 2;

  private static final String REASON = "HTTP status ";

  private static final ClassValue<Optional<Method>> STATUS_GETTER =
      Types.cache(
          type ->
              Stream.of("code", "statuscode", "status", "statusline", "value")
                  .map(name -> Shapes.getter(type, name))
                  .filter(Objects::nonNull)
                  .findFirst());

  private Responses() {}

  /** Returns the HTTP status, or 0 if {@code result} is no response of a known library. */
  public static int statusOf(@Nullable Object result) {
    Object value = Results.of(result).isResponse() ? result : null;
    try {
      if (Results.of(result) == Results.HTTP && result != null) {
        return ((HttpResponse<?>) result).statusCode();
      }
      for (int step = 0; step < MAX_STEPS && value != null; step++) {
        Method getter = STATUS_GETTER.get(value.getClass()).orElse(null);
        value = getter == null ? null : getter.invoke(value);
        if (value instanceof Integer status) {
          return status;
        }
      }
      return 0;
    } catch (ReflectiveOperationException | LinkageError | RuntimeException unreadable) {
      return 0;
    }
  }

  /**
   * Returns a failure for 429, a status from 500, and a 403 with {@code Retry-After}, and null for
   * any other result. The status is its class.
   */
  public static @Nullable Failure failureOf(@Nullable Object result) {
    int status = statusOf(result);
    if (result == null || (status != 403 && status != 429 && status < 500)) {
      return null;
    }
    Duration wait = new Answer(result).retryAfter();
    return status == 403 && wait == null ? null : failure(status, wait);
  }

  /**
   * Returns the failure that a response is without a rule of the program, or null.
   *
   * @param adaptive whether a 403 with {@code Retry-After} means a quota. Only its facts have the
   *     time, so that it pauses nothing
   */
  static @Nullable Failure judge(Object response, int status, boolean adaptive, ClassRules rules) {
    if (status == 429 || status >= 500) {
      return failure(status, retryAfter(response));
    } else if (status < 400) {
      return null;
    }
    String errorClass = String.valueOf(status);
    boolean counts =
        (rules.hasStatedRule(errorClass) && !rules.ignores(errorClass))
            || (status == 403 && adaptive && retryAfter(response) != null);
    return counts ? failure(status, null) : null;
  }

  /** Returns whether {@code brama proxy} has sent this response, or the response in this error. */
  public static boolean isRejectionByProxy(Object answer) {
    return Results.of(answer) == Results.HTTP
        ? ((HttpResponse<?>) answer).headers().firstValue("Brama-Rejected").isPresent()
        : !new Answer(answer).header("brama-rejected").isEmpty();
  }

  /** Is {@link #isRejectionByProxy} for an error and its causes. */
  public static boolean hasRejectionByProxy(Throwable error) {
    return HttpErrors.statusOf(error) == 503
        && Throwables.find(error, Responses::isRejectionByProxy) != null;
  }

  private static @Nullable Duration retryAfter(Object result) {
    if (Results.of(result) != Results.HTTP) {
      return new Answer(result).retryAfter();
    }
    HttpHeaders headers = ((HttpResponse<?>) result).headers();
    String text = headers.firstValue("Retry-After").orElse("").strip();
    if (text.matches("\\d{0,9}")) {
      return text.isEmpty() ? null : Duration.ofSeconds(Long.parseLong(text));
    }
    return RetryAfter.ofDate(text, headers.firstValue("Date").orElse(""));
  }

  private static Failure failure(int status, @Nullable Duration wait) {
    return new Failure(REASON + status, String.valueOf(status), wait);
  }

  /**
   * Returns whether the failure is that of {@link #failureOf}, whose class no program has chosen.
   */
  static boolean isOwn(Failure failure, Object result) {
    // The reason comes first, so that a failure of the program causes no call of a getter.
    return (REASON + failure.errorClass()).equals(failure.reason())
        && failure.equals(failure(statusOf(result), failure.retryAfter()));
  }
}

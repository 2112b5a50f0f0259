package brama.client;

import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.Instant;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.format.DateTimeParseException;
import java.util.Comparator;
import java.util.concurrent.CompletionStage;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** The kinds of results that are more than a success. */
enum Results {
  PLAIN,
  STAGE,
  /** Work that ends later, and whose end the client cannot see. */
  PENDING,
  HTTP;

  private static final ClassValue<Results> BY_TYPE =
      new ClassValue<>() {
        @Override
        protected Results computeValue(Class<?> type) {
          if (CompletionStage.class.isAssignableFrom(type)) {
            return STAGE;
          }
          // By name, since a program can lack these modules.
          return switch (type.getName()) {
            case "java.net.http.HttpResponse" -> HTTP;
            case "java.util.concurrent.Future",
                "java.util.concurrent.Flow$Publisher",
                "org.reactivestreams.Publisher" ->
                PENDING;
            default ->
                Stream.concat(
                        Stream.of(type.getInterfaces()), Stream.ofNullable(type.getSuperclass()))
                    .map(this::get)
                    .max(Comparator.naturalOrder())
                    .orElse(PLAIN);
          };
        }
      };

  static Results of(@Nullable Object result) {
    return result == null ? PLAIN : BY_TYPE.get(result.getClass());
  }

  /** Judges a result of the kind {@link #HTTP}. */
  static @Nullable Failure failureOf(Object result) {
    var response = (HttpResponse<?>) result;
    int status = response.statusCode();
    if (status != 429 && status < 500) {
      return null;
    }
    String wait = response.headers().firstValue("Retry-After").orElse("").strip();
    return new Failure("HTTP status " + status, String.valueOf(status), retryAfter(wait));
  }

  private static @Nullable Duration retryAfter(String text) {
    try {
      return text.isEmpty()
          ? null
          : text.matches("\\d{1,9}")
              ? Duration.ofSeconds(Long.parseLong(text))
              : Duration.between(
                  Instant.now(),
                  ZonedDateTime.parse(text, DateTimeFormatter.RFC_1123_DATE_TIME).toInstant());
    } catch (DateTimeParseException invalid) {
      return null;
    }
  }
}

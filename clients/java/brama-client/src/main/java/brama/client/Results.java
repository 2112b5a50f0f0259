package brama.client;

import static java.time.format.DateTimeFormatter.RFC_1123_DATE_TIME;

import java.net.http.HttpResponse;
import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeParseException;
import java.util.List;
import java.util.concurrent.CompletionStage;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** The kinds of results that are more than a success. */
enum Results {
  PLAIN,
  STAGE,
  /** Work that ends later, and whose end the client cannot see. */
  PENDING,
  HTTP;

  /** By name, since a program can lack these libraries. */
  private static final Pattern ENDS_LATER =
      Pattern.compile(
          "java\\.util\\.concurrent\\.(Future|Flow\\$Publisher)|org\\.reactivestreams\\.Publisher"
              + "|io\\.reactivex\\..*(Observable|Single|Maybe|Completable)Source"
              + "|(io\\.vertx\\.core|scala\\.concurrent)\\.Future|io\\.smallrye\\.mutiny\\.Uni"
              + "|kotlinx\\.coroutines\\.(Job|flow\\.Flow)");

  private static final List<Results> ALL = List.of(values());

  // A value of a type of this library would keep its class loader alive after a redeployment.
  private static final ClassValue<Integer> BY_TYPE =
      new ClassValue<>() {
        @Override
        protected Integer computeValue(Class<?> type) {
          if (CompletionStage.class.isAssignableFrom(type)) {
            return ALL.indexOf(STAGE);
          } else if (type.getName().equals("java.net.http.HttpResponse")) {
            return ALL.indexOf(HTTP);
          } else if (ENDS_LATER.matcher(type.getName()).matches()) {
            return ALL.indexOf(PENDING);
          }
          Stream<Class<?>> parents = Stream.ofNullable(type.getSuperclass());
          return Stream.concat(parents, Stream.of(type.getInterfaces()))
              .map(this::get)
              .reduce(0, Math::max);
        }
      };

  static Results of(@Nullable Object result) {
    return result == null ? PLAIN : ALL.get(BY_TYPE.get(result.getClass()));
  }

  /** Judges a result of the kind {@link #HTTP}. */
  static @Nullable Failure failureOf(Object result) {
    var response = (HttpResponse<?>) result;
    int status = response.statusCode();
    if (status != 429 && status < 500) {
      return null;
    }
    return new Failure("HTTP status " + status, String.valueOf(status), retryAfter(response));
  }

  /** A date counts from the response's own {@code Date}, so a wrong clock is harmless. */
  private static @Nullable Duration retryAfter(HttpResponse<?> response) {
    String text = response.headers().firstValue("Retry-After").orElse("").strip();
    if (text.matches("\\d{0,9}")) {
      return text.isEmpty() ? null : Duration.ofSeconds(Long.parseLong(text));
    }
    Instant until = date(text);
    Instant now = response.headers().firstValue("Date").map(Results::date).orElse(Instant.now());
    return until == null ? null : Duration.between(now, until);
  }

  private static @Nullable Instant date(String text) {
    try {
      return RFC_1123_DATE_TIME.parse(text.strip(), Instant::from);
    } catch (DateTimeParseException invalid) {
      return null;
    }
  }
}

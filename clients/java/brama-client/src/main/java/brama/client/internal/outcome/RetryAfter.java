package brama.client.internal.outcome;

import static java.time.format.DateTimeFormatter.RFC_1123_DATE_TIME;
import static java.util.Objects.requireNonNullElseGet;

import java.time.Duration;
import java.time.Instant;
import java.time.format.DateTimeParseException;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/**
 * Parses a retry delay, such as the header {@code Retry-After}. Returns null for an invalid one.
 */
final class RetryAfter {
  private static final Pattern NUMBER = Pattern.compile("\\d{1,9}(\\.\\d{1,20})?");

  private RetryAfter() {}

  /** Reads a decimal number of units. {@code unit} is in milliseconds. */
  static @Nullable Duration ofNumber(String text, long unit) {
    return !text.isEmpty() && NUMBER.matcher(text).matches()
        ? Duration.ofMillis(Math.round(Double.parseDouble(text) * (double) unit))
        : null;
  }

  /** A date counts from the response's own {@code Date}, so a wrong clock is harmless. */
  static @Nullable Duration ofDate(String text, String dateOfResponse) {
    Instant until = date(text);
    return until == null
        ? null
        : Duration.between(requireNonNullElseGet(date(dateOfResponse), Instant::now), until);
  }

  private static @Nullable Instant date(String text) {
    try {
      return RFC_1123_DATE_TIME.parse(text.strip(), Instant::from);
    } catch (DateTimeParseException invalid) {
      return null;
    }
  }
}

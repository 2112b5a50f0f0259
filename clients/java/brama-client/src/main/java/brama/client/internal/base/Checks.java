package brama.client.internal.base;

import java.time.Duration;

/** Refuses invalid arguments with an {@link IllegalArgumentException}. */
public final class Checks {
  private static final Duration LONGEST = Duration.ofDays(3650);

  private Checks() {}

  public static void require(boolean holds, String message) {
    if (!holds) {
      throw new IllegalArgumentException(message);
    }
  }

  /** Returns the nanoseconds of a time from 0 to ten years, so that no sum of times overflows. */
  public static long nanos(Duration time) {
    return time.isNegative() ? 0 : (time.compareTo(LONGEST) > 0 ? LONGEST : time).toNanos();
  }

  public static Duration positive(String option, Duration time) {
    if (nanos(time) == 0) {
      throw new IllegalArgumentException(option + " must be positive, not " + time);
    }
    return time;
  }

  /** Returns the milliseconds, rounded up, since 0 often means "off". */
  public static long millis(String option, Duration time) {
    require(!time.isNegative(), option + " must not be negative");
    return (nanos(time) + 999_999) / 1_000_000;
  }
}

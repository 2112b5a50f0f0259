package brama.client.internal.base;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/** The time of the client. All its times are nanoseconds since the start of this class. */
public final class Clock {
  public static final long MILLI = 1_000_000;
  public static final long SECOND = 1000 * MILLI;

  /** Times from here on never come. Sums with it do not overflow. */
  public static final long NEVER = Long.MAX_VALUE / 4;

  private static final long START = System.nanoTime();

  private Clock() {}

  /** Returns the time, without looking for a stall. */
  public static long read() {
    return System.nanoTime() - START;
  }

  /** Returns a duration of the protocol, or {@code absent}. */
  public static long millis(Json json, String field, long absent) {
    return json.has(field) ? Math.min(json.integer(field, 0), NEVER / MILLI + 1) * MILLI : absent;
  }

  public static long between(double from, double to, long time) {
    return (long) (ThreadLocalRandom.current().nextDouble(from, to) * (double) time);
  }

  /** Returns the time that is left, in whole milliseconds; null for {@link #NEVER}. */
  public static @Nullable Duration timeUntil(long time, long now) {
    return time >= NEVER ? null : Duration.ofMillis((Math.max(time - now, 0) + MILLI - 1) / MILLI);
  }
}

package brama.resilience4j;

import io.github.resilience4j.core.IntervalFunction;
import java.math.BigDecimal;
import java.math.MathContext;
import java.math.RoundingMode;
import java.time.Duration;
import java.util.LongSummaryStatistics;
import java.util.function.Consumer;
import java.util.stream.LongStream;

/**
 * How long a circuit stays open, in the terms of a policy.
 *
 * <p>A configuration has the wait only as a function of the attempt, so this class samples that. It
 * recognizes the functions that Resilience4j offers: fixed, random, exponential, and both. It takes
 * the roundest numbers that fit the samples, so that all processes declare the same policy.
 *
 * @param first the first period, without jitter
 * @param factor how much longer each further period is
 * @param longest the limit of that growth
 * @param jitter the share by which a period can be longer
 */
record OpenPeriods(Duration first, double factor, Duration longest, double jitter) {
  private static final String SETTING = "waitIntervalFunctionInOpenState";
  private static final int SAMPLES = 4000;
  private static final int LATE_ATTEMPT = 1000;

  /** The waits of one attempt, in ms. */
  private record Range(long low, long high) {}

  static OpenPeriods of(IntervalFunction function, Consumer<String> warn) {
    try {
      return fit(function, warn);
    } catch (RuntimeException error) {
      warn.accept(SETTING + " throws " + error.getClass().getName() + ", so the wait is fixed");
      Duration first = millis(function.apply(1));
      return new OpenPeriods(first, 1, first, 0);
    }
  }

  boolean grows() {
    return factor > 1;
  }

  private static OpenPeriods fit(IntervalFunction function, Consumer<String> warn) {
    Range first = sample(function, 1);
    long limit = Math.max(first.high(), function.apply(LATE_ATTEMPT));
    double factor = 1;
    if (limit > first.high() + 1) {
      // Resilience4j cuts each wait to whole milliseconds.
      double second = (double) sample(function, 2).low();
      factor = roundest(second / first.low(), (second + 1) / first.low());
      factor = Math.max(1, Math.min(100, factor));
    }
    double jitter = (double) (first.high() - first.low()) / first.low();
    double start = (double) first.low();
    if (!fits(function, first, factor, limit)) {
      warn.accept(
          SETTING
              + " is neither fixed nor exponential. The wait begins at "
              + first.low()
              + " ms, with the factor "
              + factor);
    } else if (jitter > 1) {
      warn.accept("randomizedWaitFactor is at most 1/3 in the cluster; the mean wait stays");
    } else if (first.low() > Policies.LONGEST.toMillis()) {
      warn.accept("waitDurationInOpenState is at most 30 days in the cluster");
    }
    if (jitter > 1) {
      start = (start + first.high()) / 3;
    }
    return new OpenPeriods(
        millis(Math.round(start)),
        factor,
        millis(limit),
        Math.round(Math.min(1, jitter) * 1000) / 1000.0);
  }

  private static boolean fits(IntervalFunction function, Range first, double factor, long limit) {
    for (int attempt = 2; attempt <= 12; attempt++) {
      double growth = Math.pow(factor, attempt - 1);
      double low = Math.min((double) limit, (first.low() - 2) * growth);
      double high = Math.min((double) limit, first.high() * growth) + 2;
      long wait = function.apply(attempt);
      if (wait < low * 0.95 || wait > high * 1.05) {
        return false;
      }
    }
    return true;
  }

  private static Range sample(IntervalFunction function, int attempt) {
    LongSummaryStatistics waits = waits(function, attempt, 32);
    if (waits.getMin() == waits.getMax()) {
      long wait = Math.max(1, waits.getMin());
      return new Range(wait, wait);
    }
    waits = waits(function, attempt, SAMPLES);
    double low = (double) waits.getMin();
    double high = (double) waits.getMax();
    // The true ends are further away than this with a probability of e^-20.
    double margin = (high - low) * 20 / SAMPLES;
    return new Range(
        Math.round(roundest(Math.max(1, low - margin), low + 1)),
        Math.round(roundest(high - 1, high + margin)));
  }

  private static LongSummaryStatistics waits(IntervalFunction function, int attempt, int count) {
    return LongStream.generate(() -> function.apply(attempt)).limit(count).summaryStatistics();
  }

  /** Returns the number with the fewest digits from {@code low} to below {@code high}. */
  private static double roundest(double low, double high) {
    for (int digits = 1; digits < 15; digits++) {
      var precision = new MathContext(digits, RoundingMode.CEILING);
      double candidate = BigDecimal.valueOf(low).round(precision).doubleValue();
      if (candidate < high) {
        return candidate;
      }
    }
    return low;
  }

  private static Duration millis(long millis) {
    return Policies.bounded(Duration.ofMillis(millis));
  }
}

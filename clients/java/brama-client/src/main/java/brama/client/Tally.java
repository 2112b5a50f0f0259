package brama.client;

import static java.util.Objects.requireNonNullElse;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/** The summary, classes and order of a sequence of calls: "Items" in docs/reference/protocol.md. */
final class Tally {
  /** The counts of a summary. */
  enum Kind {
    FAILURES,
    SUCCESSES,
    SLOW,
    IGNORED,
    REJECTED
  }

  private static final int MAX_CLASSES = 16;
  private static final int MAX_RUNS = 256;

  long successes;
  long failures;
  long slow;
  long ignored;
  long rejected;
  private long leadingSuccesses;
  private long leadingFailures;
  private long longestFailures;
  private long trailingFailures;
  private final Map<String, Long> classes = new HashMap<>();
  private final List<Long> order = new ArrayList<>();

  long calls() {
    return successes + failures + slow;
  }

  long size() {
    return calls() + ignored + rejected;
  }

  void add(Kind kind, long count, String errorClass) {
    if (count == 0) {
      return;
    }
    switch (kind) {
      case SUCCESSES -> {
        successes += count;
        trailingFailures = 0;
        leadingSuccesses += failures == 0 ? count : 0;
        extendOrder(0, count);
      }
      case FAILURES -> {
        failures += count;
        trailingFailures += count;
        longestFailures = Math.max(longestFailures, trailingFailures);
        leadingFailures += successes == 0 ? count : 0;
        if (!errorClass.isEmpty()
            && (classes.size() < MAX_CLASSES || classes.containsKey(errorClass))) {
          classes.merge(errorClass, count, Long::sum);
        }
        extendOrder(1, count);
      }
      case SLOW -> {
        slow += count;
        extendOrder(2, count);
      }
      case IGNORED -> ignored += count;
      case REJECTED -> rejected += count;
    }
  }

  /** Adds the counts of other calls, for an item whose order does not matter. */
  void addAll(Tally other) {
    add(Kind.FAILURES, other.failures, "");
    add(Kind.SUCCESSES, other.successes, "");
    add(Kind.SLOW, other.slow, "");
    ignored += other.ignored;
    rejected += other.rejected;
  }

  Json summary() {
    return withoutZeros(
        Json.of(
                "successes",
                successes,
                "failures",
                failures,
                "slow",
                slow,
                "ignored",
                ignored,
                "rejected",
                rejected)
            .put("leading_successes", leadingSuccesses)
            .put("leading_failures", leadingFailures)
            .put("longest_failures", longestFailures)
            .put("trailing_failures", trailingFailures));
  }

  Json encode(@Nullable Tally sample, boolean withOrder) {
    Json json = Json.of("summary", summary(), "classes", classes.isEmpty() ? null : classes);
    if (sample != null) {
      json.put(
          "sample",
          withoutZeros(
              Json.of("calls", sample.calls(), "failures", sample.failures, "slow", sample.slow)));
    }
    List<Long> runs = requireNonNullElse(sample, this).order;
    return json.put("order", withOrder && runs.size() <= MAX_RUNS ? runs : null);
  }

  private void extendOrder(int code, long count) {
    int last = order.size() - 1;
    if (last >= 0 && order.get(last) % 4 == code) {
      order.set(last, order.get(last) + 4 * count);
    } else if (order.size() <= MAX_RUNS) {
      order.add(4 * count + code);
    }
  }

  private static Json withoutZeros(Json counts) {
    counts.map().values().removeIf(count -> count.equals(0L));
    return counts;
  }
}

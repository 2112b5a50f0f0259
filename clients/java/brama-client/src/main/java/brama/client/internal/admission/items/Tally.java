package brama.client.internal.admission.items;

import static java.util.Objects.requireNonNullElse;

import brama.client.internal.base.Json;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Sums up a sequence of outcomes for a report: their numbers, the consecutive failures, the
 * failures of each error class, and their order in run-length encoding. See "Items" in
 * docs/internals/protocol.md.
 */
public final class Tally {
  public enum Kind {
    FAILURES,
    SUCCESSES,
    SLOW,
    IGNORED
  }

  private static final int MAX_CLASSES = 16;
  private static final int MAX_RUNS = 256;

  public long successes;
  public long failures;
  long slow;
  long ignored;
  public long rejected;
  private long leadingSuccesses;
  private long leadingFailures;
  private long longestFailures;
  private long trailingFailures;
  // Each count is an array with one element, so that raising it allocates nothing.
  private final Map<String, long[]> classes = new HashMap<>();
  private final List<Long> earlierRuns = new ArrayList<>();

  /** The last run of the order: 4 times its length, plus the code of its kind. 0 without calls. */
  private long run;

  public long calls() {
    return successes + failures + slow;
  }

  long size() {
    return calls() + ignored + rejected;
  }

  boolean hasClass(String errorClass) {
    return classes.containsKey(errorClass);
  }

  public void add(Kind kind, long count, String errorClass) {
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
        countClass(errorClass, count);
        extendOrder(1, count);
      }
      case SLOW -> {
        slow += count;
        extendOrder(2, count);
      }
      case IGNORED -> ignored += count;
    }
  }

  /** Adds the counts of other calls, for an item whose order does not matter. */
  void addAll(Tally other) {
    add(Kind.FAILURES, other.failures, "");
    add(Kind.SUCCESSES, other.successes, "");
    add(Kind.SLOW, other.slow, "");
    ignored += other.ignored;
    rejected += other.rejected;
    other.classes.forEach((errorClass, count) -> countClass(errorClass, count[0]));
  }

  Json summary() {
    return Json.of()
        .count("successes", successes)
        .count("failures", failures)
        .count("slow", slow)
        .count("ignored", ignored)
        .count("rejected", rejected)
        .count("leading_successes", leadingSuccesses)
        .count("leading_failures", leadingFailures)
        .count("longest_failures", longestFailures)
        .count("trailing_failures", trailingFailures);
  }

  /** Returns the fields of an item. The order describes {@code sample} if there is one. */
  Json encode(@Nullable Tally sample, boolean withOrder) {
    Json counts = Json.of();
    classes.forEach((name, count) -> counts.put(name, count[0]));
    Json json = Json.of("summary", summary(), "classes", classes.isEmpty() ? null : counts);
    if (sample != null) {
      Json calls = Json.of().count("calls", sample.calls()).count("failures", sample.failures);
      json.put("sample", calls.count("slow", sample.slow));
    }
    return json.put("order", withOrder ? requireNonNullElse(sample, this).order() : null);
  }

  private @Nullable List<Long> order() {
    var runs = new ArrayList<>(earlierRuns);
    if (run != 0) {
      runs.add(run);
    }
    return runs.size() <= MAX_RUNS ? runs : null;
  }

  private void countClass(String errorClass, long count) {
    long[] known = classes.get(errorClass);
    if (known != null) {
      known[0] += count;
    } else if (!errorClass.isEmpty() && classes.size() < MAX_CLASSES) {
      classes.put(errorClass, new long[] {count});
    }
  }

  private void extendOrder(int code, long count) {
    if (run % 4 != code && run != 0 && earlierRuns.size() < MAX_RUNS) {
      earlierRuns.add(run);
    }
    run = (run % 4 == code ? run : code) + 4 * count;
  }
}

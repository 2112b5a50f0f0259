package brama.client.internal.admission.items;

import static java.util.Objects.requireNonNullElse;

import brama.client.internal.base.Json;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Describes a sequence of calls for a report to the cluster: their counts, their classes and their
 * order.
 *
 * <p>A client does not report each call. It adds outcomes up in <i>items</i>, the entries of a
 * report. An item has a <i>summary</i> of counts, from which the cluster can still tell failures in
 * a row. For example, the calls F F S F F F S F (F for a failure, S for a success) give 6 failures
 * and 2 successes. They begin with 2 failures (<i>leading</i>), end with 1 failure
 * (<i>trailing</i>), and have at most 3 failures in a row (<i>longest</i>).
 *
 * <p>A <i>class</i> is a kind of failure, such as "503". The tally counts the failures of at most
 * 16 classes. A call is <i>slow</i> if it runs for longer than the policy allows.
 *
 * <p>A policy can look at the last so many calls, and then needs their <i>order</i>. The order is a
 * list of <i>runs</i>, each of which is a stretch of equal outcomes. A run is written as one
 * number: 4 times its length, plus 0 for successes, 1 for failures, or 2 for slow calls. So three
 * successes are 4 * 3 + 0 = 12, two failures are 4 * 2 + 1 = 9, and both together are {@code [12,
 * 9]}. An order of more than 256 runs is left out of the report.
 *
 * <p>See "Items" in docs/internals/protocol.md.
 */
public final class Tally {
  /** The kinds of outcomes. The summary has one count for each. */
  public enum Kind {
    FAILURES,
    SUCCESSES,
    SLOW,
    IGNORED,
    REJECTED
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
  // The failures by class. Each count is an array with one element, so that raising it allocates
  // nothing.
  private final Map<String, long[]> classes = new HashMap<>();
  private final List<Long> earlierRuns = new ArrayList<>();

  /**
   * The last run, which can still grow, as its number in the order. It is 0 before the first call.
   */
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
    other.classes.forEach((errorClass, count) -> countClass(errorClass, count[0]));
  }

  Json summary() {
    return withoutZeros(
        Json.of("successes", successes, "failures", failures, "slow", slow)
            .put("ignored", ignored)
            .put("rejected", rejected)
            .put("leading_successes", leadingSuccesses)
            .put("leading_failures", leadingFailures)
            .put("longest_failures", longestFailures)
            .put("trailing_failures", trailingFailures));
  }

  /**
   * Returns the fields of an item.
   *
   * @param sample all calls since the last regular report, which the client sends about once a
   *     second. The cluster computes failure rates from these. Null if it needs no rates
   * @param withOrder whether to add the order. That describes {@code sample} if there is one, and
   *     else this tally
   */
  Json encode(@Nullable Tally sample, boolean withOrder) {
    Json counts = Json.of();
    classes.forEach((name, count) -> counts.put(name, count[0]));
    Json json = Json.of("summary", summary(), "classes", classes.isEmpty() ? null : counts);
    if (sample != null) {
      Json calls = Json.of("calls", sample.calls(), "failures", sample.failures);
      json.put("sample", withoutZeros(calls.put("slow", sample.slow)));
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

  private static Json withoutZeros(Json counts) {
    counts.map().values().removeIf(count -> count.equals(0L));
    return counts;
  }
}

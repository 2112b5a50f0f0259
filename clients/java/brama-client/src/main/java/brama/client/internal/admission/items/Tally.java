package brama.client.internal.admission.items;

import static java.util.Objects.requireNonNullElse;

import brama.client.internal.base.Json;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * Describes a sequence of calls for a report: their counts, their classes and their order.
 *
 * <p>A client does not report each call. It adds outcomes up in <i>items</i>, the entries of a
 * report. An item has counts, from which the cluster can still tell failures in a row. For example,
 * the calls F F S F F F S F (F for a failure, S for a success) give 6 failures and 2 successes,
 * with 2 leading failures, 1 trailing failure, and at most 3 failures in a row.
 *
 * <p>A <i>class</i> is a kind of failure, such as "503". The tally counts at most 16 of them. A
 * call is <i>slow</i> if it runs for longer than the policy allows.
 *
 * <p>The <i>order</i> lists <i>runs</i> of equal outcomes, for a policy that looks at the last so
 * many calls. A run is 4 times its length, plus 1 for failures or 2 for slow calls. So three
 * successes and then two failures are {@code [12, 9]}. An order of more than 256 runs is left out.
 * The field {@code sample} has the calls from which the cluster computes rates.
 *
 * <p>See "Items" in docs/internals/protocol.md.
 */
public final class Tally {
  /** The counts of a summary. */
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
  // Counting a call allocates nothing.
  private final Map<String, long[]> classes = new HashMap<>();
  private final List<Long> earlierRuns = new ArrayList<>();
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

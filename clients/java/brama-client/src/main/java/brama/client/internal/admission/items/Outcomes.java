package brama.client.internal.admission.items;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.admission.items.Tally.Kind;
import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Checks;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/**
 * The queue of report items that one circuit has not sent yet.
 *
 * <p>An item sums up consecutive outcomes. A new one begins wherever the cluster must tell outcomes
 * apart. The queue is bounded, so a long outage of the cluster cannot fill the memory. See "Items"
 * and "Sampling" in docs/internals/protocol.md.
 */
public final class Outcomes {
  private static final int MAX_ITEMS = 128;
  private static final int MAX_STATUSES = 16;

  /** A node accepts counts of up to 1,000,000,000, so two full items can still be added up. */
  static final long FULL = 400_000_000;

  /** An item as JSON, with the time of its first outcome and the number of its outcomes. */
  public record Taken(Json item, long began, long size) {}

  public static final class Item {
    /** Counts each call once. A slow call counts as slow here, and its end is left out. */
    public final Tally summary = new Tally();

    /** Counts each call that has succeeded or failed by that end, even if it was slow before. */
    final Tally results = new Tally();

    public final Tally sampled = new Tally();

    final FactCounts facts = new FactCounts();

    /** The successes by their status from 400 to 499. */
    private final Map<Integer, Long> clientErrors = new TreeMap<>();

    final long generation;

    /** The id of the permit if the item has the outcome of a probe, and else "". */
    final String permit;

    public long began;

    /** Whether the item has a slow call or the end of one. Only then is {@link #results} needed. */
    boolean hasSlow;

    /** Whether the item takes no further outcome. */
    public boolean complete;

    // The field `streams` of the item. The totals count a stream at its end, not at its first item.
    public long firstItems;
    public long completed;
    public long broken;

    @Nullable Cause failure;

    /** The class whose rule counts the failures, or "" for the general rule. Null without any. */
    public @Nullable String rule;

    Item(long generation, long began, String permit) {
      this.generation = generation;
      this.began = began;
      this.permit = permit;
      complete = !permit.isEmpty();
    }

    public Item() {
      this(0, NEVER, "");
    }

    public void add(Kind kind, long count, @Nullable Cause cause, boolean wasSlow) {
      String errorClass = cause == null ? "" : cause.errorClass();
      if (!wasSlow) {
        summary.add(kind, count, errorClass);
      }
      if (kind == Kind.SUCCESSES || kind == Kind.FAILURES) {
        results.add(kind, count, errorClass);
      }
      // An item counts only a limited number of classes, and facts may name only one of those.
      if (cause != null && cause.facts() != null) {
        facts.add(results.hasClass(errorClass) ? errorClass : "", cause.facts(), count);
      }
      hasSlow |= wasSlow || kind == Kind.SLOW;
      failure = cause != null ? cause : failure;
    }

    public void addClientErrors(int status, long count) {
      if (clientErrors.size() < MAX_STATUSES || clientErrors.containsKey(status)) {
        clientErrors.merge(status, count, Long::sum);
      }
    }

    boolean suits(@Nullable String ruleOfCause, @Nullable Cause cause) {
      return (ruleOfCause == null || rule == null || ruleOfCause.equals(rule))
          && facts.hasCapacityFor(cause);
    }

    /** {@code period} has the calls for the field {@code sample}. Null leaves that out. */
    Json encode(Reporting report, @Nullable Item period) {
      Json json = summary.encode(period == null ? null : period.summary, report.order());
      if (hasSlow || (period != null && period.hasSlow)) {
        json.put("results", results.encode(period == null ? null : period.results, report.order()));
      }
      if (generation != 0 && (report.samples() || sampled.calls() != results.calls())) {
        json.put("consecutive", sampled.summary());
      }
      if (failure != null) {
        Duration wait = failure.retryAfter();
        json.put("reason", failure.reason());
        json.put("retry_after_ms", wait == null ? null : Checks.millis("retryAfter", wait));
      }
      json.put("facts", facts.encode());
      Json statuses = Json.of();
      clientErrors.forEach((status, count) -> statuses.put(status.toString(), count));
      json.put("client_errors", clientErrors.isEmpty() ? null : statuses);
      if (firstItems + completed + broken > 0) {
        json.put(
            "streams",
            Json.of("first_items", firstItems, "completed", completed).put("broken", broken));
      }
      json.put("permit_id", permit.isEmpty() ? null : permit);
      // The generation is negative for calls that were admitted before the client knew one.
      return json.put("generation", generation < 0 ? null : generation);
    }
  }

  /** The calls of the current generation since the last regular report. */
  public Item period = new Item();

  private final Deque<Item> items = new ArrayDeque<>();

  /** The items with old outcomes. There is usually at most one. */
  private final Deque<Item> totals = new ArrayDeque<>();

  /** Returns the item for outcomes that count only in the totals. */
  public Item old() {
    if (totals.isEmpty() || totals.getLast().summary.size() >= FULL) {
      totals.add(new Item());
    }
    return totals.getLast();
  }

  public boolean isEmpty() {
    return items.isEmpty() && totals.isEmpty();
  }

  public Tally sumOfOld() {
    var sum = new Tally();
    for (Item item : totals) {
      sum.addAll(item.summary);
      sum.successes += item.completed - item.firstItems;
    }
    return sum;
  }

  /**
   * Returns the item for the next outcome. When many items wait, another rule or other facts begin
   * no new one. When all are taken, the outcome becomes old.
   */
  public Item itemFor(
      long generation, String permit, @Nullable String rule, @Nullable Cause failure, long now) {
    Item last = items.peekLast();
    if (last != null
        && permit.isEmpty()
        && !last.complete
        && last.generation == generation
        && last.summary.size() < FULL
        && (last.suits(rule, failure) || items.size() >= MAX_ITEMS / 2)) {
      return last;
    } else if (items.size() >= MAX_ITEMS) {
      return old();
    }
    items.add(new Item(generation, now, permit));
    return items.getLast();
  }

  /** Makes earlier items old, except those of probes: the cluster judges their permits. */
  public void expire(long before) {
    if (period.began < before || period.summary.size() >= FULL) {
      period = new Item();
    }
    if (items.isEmpty() || items.getFirst().began >= before) {
      return;
    }
    for (var waiting = items.iterator(); waiting.hasNext(); ) {
      Item item = waiting.next();
      if (item.began < before && item.permit.isEmpty()) {
        Item old = old();
        old.summary.addAll(item.summary);
        old.results.addAll(item.results);
        old.facts.addAll(item.facts, old.results);
        item.clientErrors.forEach(old::addClientErrors);
        old.hasSlow |= item.hasSlow;
        old.firstItems += item.firstItems;
        old.broken += item.broken;
        old.failure = item.failure != null ? item.failure : old.failure;
        waiting.remove();
      }
    }
  }

  /**
   * Removes the waiting items. In a regular report, one of them carries the calls of the period.
   */
  public List<Taken> take(Reporting report, long generation, boolean regular) {
    var all = new ArrayList<Item>();
    // Only some of the items with old outcomes go at a time, which bounds the size of a report.
    while (!totals.isEmpty() && all.size() < MAX_ITEMS / 4) {
      all.add(totals.removeFirst());
    }
    all.addAll(items);
    items.clear();
    Item carrier = null;
    Item sample = period;
    if (regular && period.began < NEVER) {
      period = new Item();
      for (Item item : all) {
        carrier = item.generation == generation && item.permit.isEmpty() ? item : carrier;
      }
      if (carrier == null && report.rates()) {
        carrier = new Item(generation, sample.began, "");
        all.add(carrier);
      }
    }
    var taken = new ArrayList<Taken>();
    for (Item item : all) {
      // All but the carrier get an empty `sample`, so that no call counts twice for the rate.
      Item calls =
          !report.rates() || item.generation <= 0 ? null : item == carrier ? sample : new Item();
      long size = item.summary.size() + item.completed;
      taken.add(new Taken(item.encode(report, calls), item.began, size));
    }
    return taken;
  }
}

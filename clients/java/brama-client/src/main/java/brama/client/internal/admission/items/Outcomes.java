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
import org.jspecify.annotations.Nullable;

/**
 * The outcomes of one circuit that wait for their report.
 *
 * <p>A client does not report each call. It adds outcomes up in <i>items</i>, the entries of a
 * report. An item has counts, from which the cluster can still tell failures in a row. For example,
 * the calls F F S F F F S F (F for a failure, S for a success) give 6 failures and 2 successes,
 * with 2 leading failures, 1 trailing failure, and at most 3 failures in a row.
 *
 * <p>A new item begins for another generation, for a probe, and for a failure whose class has
 * another rule. At most 128 items wait. Further outcomes, and those that have waited too long,
 * become <i>old</i>: they count only in the totals, so that they cannot open a circuit that has
 * recovered.
 *
 * <p>Failures are reported earlier than successes, which would distort a rate. So the cluster
 * computes rates only from the <i>period</i>: all calls since the last regular report. It travels
 * in the field {@code sample} of one item, the <i>carrier</i>.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>generation: a number that the cluster raises when a circuit changes its state or stops the
 *       fleet. A call belongs to the generation that has admitted it.
 *   <li>totals: the counts of all calls of a circuit. An outcome that is reported with generation 0
 *       counts only there, and cannot change the state.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
 *       class.
 *   <li>slow call: a call that runs for longer than the policy's time for slow calls.
 *   <li>sampled call: one of a random share of calls that is reported at once. In a large fleet,
 *       only these count for failures in a row.
 *   <li>regular report: the report of all waiting outcomes, about once a second.
 * </ul>
 */
public final class Outcomes {
  private static final int MAX_ITEMS = 128;

  /** An item of this size takes no further outcome. Two of them fit into the limit of a count. */
  static final long FULL = 400_000_000;

  /** An encoded item, the time of its first outcome, and the number of its outcomes. */
  public record Taken(Json item, long began, long size) {}

  /** Outcomes of one generation, in the order in which the calls ended. */
  public static final class Item {
    public final Tally summary = new Tally();

    /** All calls that have ended, slow or not. */
    final Tally results = new Tally();

    public final Tally sampled = new Tally();
    final FactCounts facts = new FactCounts();
    final long generation;
    final String permit;
    public long began;
    boolean hasSlow;

    /** Whether the item takes no further outcome. */
    public boolean complete;

    @Nullable Cause failure;

    /** The class whose rule counts the failures, or "" for the rule of the circuit. */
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
      if (cause != null && cause.facts() != null) {
        facts.add(results.hasClass(errorClass) ? errorClass : "", cause.facts(), count);
      }
      hasSlow |= wasSlow || kind == Kind.SLOW;
      failure = cause != null ? cause : failure;
    }

    boolean suits(@Nullable String ruleOfCause, @Nullable Cause cause) {
      return (ruleOfCause == null || rule == null || ruleOfCause.equals(rule))
          && facts.hasRoomFor(cause);
    }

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
      json.put("permit_id", permit.isEmpty() ? null : permit);
      return json.put("generation", generation < 0 ? null : generation);
    }
  }

  /** The calls of the current generation since the last regular report. */
  public Item period = new Item();

  private final Deque<Item> items = new ArrayDeque<>();

  /** The items that count in the totals only. One of them takes many minutes to fill. */
  private final Deque<Item> totals = new ArrayDeque<>();

  /** Returns the item for outcomes with generation 0. */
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
    totals.forEach(item -> sum.addAll(item.summary));
    return sum;
  }

  /** Returns the item that takes the next outcome. At the limit, that counts in the totals only. */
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

  /** Gives old outcomes generation 0. Probes stay: the node knows whether their permits hold. */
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
        old.hasSlow |= item.hasSlow;
        old.failure = item.failure != null ? item.failure : old.failure;
        waiting.remove();
      }
    }
  }

  /** Removes the items. With rates, a regular report also has the sample of the period. */
  public List<Taken> take(Reporting report, long generation, boolean regular) {
    var all = new ArrayList<Item>();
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
      Item calls =
          !report.rates() || item.generation <= 0 ? null : item == carrier ? sample : new Item();
      taken.add(new Taken(item.encode(report, calls), item.began, item.summary.size()));
    }
    return taken;
  }
}

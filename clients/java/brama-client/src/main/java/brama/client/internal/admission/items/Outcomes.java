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
 * The outcomes of one circuit that wait for their report to the cluster.
 *
 * <p>A client does not report each call. It adds outcomes up in <i>items</i>, the entries of a
 * report. An item has counts, from which the cluster can still tell failures in a row. For example,
 * the calls F F S F F F S F (F for a failure, S for a success) give 6 failures and 2 successes. The
 * item also says that they begin with 2 failures, end with 1 failure, and have at most 3 failures
 * in a row.
 *
 * <p>A new item begins where the cluster must tell outcomes apart: for another generation, for a
 * probe, and for a failure whose class has another rule than the failure before. At most 128 items
 * wait. Further outcomes, and those that have waited too long, become <i>old</i>. They get
 * generation 0, and count only in the circuit's statistics, the <i>totals</i>. So they cannot open
 * a circuit that has recovered.
 *
 * <p>Early reports bring failures to the cluster sooner than successes, which would make a failure
 * rate look too high. So the cluster computes rates only from separate counts of the <i>period</i>:
 * all calls since the last regular report. Each regular report attaches these counts to one item,
 * the <i>carrier</i>. The protocol names that field {@code sample}, but it has all calls of the
 * period, and has nothing to do with sampled calls.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>regular report: the request in which the client sends all waiting outcomes to the cluster,
 *       about once a second.
 *   <li>early report: a report that is sent at once, because an outcome can change the cluster's
 *       decision.
 *   <li>generation: a number that the cluster raises each time a circuit changes its state, or
 *       begins to reject nearly all calls because its dependency is down. Only calls that were
 *       admitted in the current generation can change the state.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
 *       class.
 *   <li>slow call: a call that runs for longer than a time that the policy sets. It counts as slow
 *       at that moment, even if it never ends.
 *   <li>sampled call: a call that the client has chosen at random to be reported at once. If the
 *       node asks for sampling, as in a large fleet, only these calls count for failures in a row.
 * </ul>
 */
public final class Outcomes {
  private static final int MAX_ITEMS = 128;

  /**
   * An item with so many outcomes takes no further one. A node accepts counts of up to
   * 1,000,000,000, so two full items can still be added up.
   */
  static final long FULL = 400_000_000;

  /**
   * An item that is ready to be sent.
   *
   * @param item the item as JSON
   * @param began the time of its first outcome
   * @param size the number of its outcomes
   */
  public record Taken(Json item, long began, long size) {}

  /** Outcomes of one generation, in the order in which the calls ended. */
  public static final class Item {
    /** Counts each call once. A slow call counts as slow here, and its end is left out. */
    public final Tally summary = new Tally();

    /** Counts each call that has succeeded or failed by that end, even if it was slow before. */
    final Tally results = new Tally();

    /** Counts only the sampled calls. */
    public final Tally sampled = new Tally();

    /** What the errors have said, such as their statuses and codes. */
    final FactCounts facts = new FactCounts();

    final long generation;

    /** The id of the permit if the item has the outcome of a probe, and else "". */
    final String permit;

    public long began;

    /** Whether the item has a slow call or the end of one. Only then is {@link #results} needed. */
    boolean hasSlow;

    /** Whether the item takes no further outcome. */
    public boolean complete;

    /** The last failure, whose text becomes the item's reason. */
    @Nullable Cause failure;

    /**
     * The class whose rule counts the item's failures, or "" for the circuit's general rule. Null
     * until a failure sets it.
     */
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

    /** Returns whether an outcome can join this item, as far as its rule and its facts go. */
    boolean suits(@Nullable String ruleOfCause, @Nullable Cause cause) {
      return (ruleOfCause == null || rule == null || ruleOfCause.equals(rule))
          && facts.hasRoomFor(cause);
    }

    /**
     * Returns the item as JSON.
     *
     * @param report the node's instructions on what a report must contain
     * @param period the calls for the field {@code sample}, or null to leave that field out
     */
    Json encode(Reporting report, @Nullable Item period) {
      Json json = summary.encode(period == null ? null : period.summary, report.order());
      if (hasSlow || (period != null && period.hasSlow)) {
        json.put("results", results.encode(period == null ? null : period.results, report.order()));
      }
      // "consecutive" has the calls among which the cluster counts failures in a row. It is needed
      // if the node asks for sampling, or if some call was not sampled.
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
      // The generation is negative for calls that were admitted before the client knew one.
      return json.put("generation", generation < 0 ? null : generation);
    }
  }

  /** The calls of the current generation since the last regular report. */
  public Item period = new Item();

  private final Deque<Item> items = new ArrayDeque<>();

  /**
   * The items with old outcomes. There is usually at most one, because even a very busy client
   * needs many minutes to fill it.
   */
  private final Deque<Item> totals = new ArrayDeque<>();

  /** Returns the item that takes old outcomes. */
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

  /**
   * Returns the item that takes the next outcome: the last item if that suits, and else a new one.
   * From 64 waiting items on, another rule or other facts no longer begin a new item. At 128, the
   * outcome becomes old instead.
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

  /**
   * Makes the items old that began before this time. The item of a probe stays as it is, because
   * the cluster itself decides whether its permit is still valid.
   */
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

  /**
   * Removes the waiting items, and returns them for a report. If the node asks for rates, a regular
   * report also has the counts of the period. Their carrier is the last item of the current
   * generation that is no probe, or else a new item without outcomes.
   *
   * @param report the node's instructions on what a report must contain
   * @param generation the current generation
   * @param regular whether this is a regular report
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
      // If the node asks for rates, each item that can change the state gets the field `sample`.
      // All but the carrier get it empty, so that no call counts twice for the rate.
      Item calls =
          !report.rates() || item.generation <= 0 ? null : item == carrier ? sample : new Item();
      taken.add(new Taken(item.encode(report, calls), item.began, item.summary.size()));
    }
    return taken;
  }
}

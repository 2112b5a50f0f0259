/**
 * The outcomes of one circuit that wait for their report to the cluster.
 *
 * A client does not report each call. It sums calls up in *items*, the entries of a report. For
 * example, the calls F F S F F F S F (F is a failure, S a success) give 6 failures and 2 successes.
 * The item also says that it begins with 2 failures (*leading*), that it ends with 1 (*trailing*),
 * and that at most 3 came in a row (*longest*). With these numbers, the cluster can count
 * consecutive failures across items.
 *
 * A new item begins for another generation, for a probe, and for a failure that counts for another
 * rule than the failure before it. At most 128 items wait. Outcomes that are too old to change the
 * state, or that find no room, go to the item `old`. That item has generation 0.
 *
 * Some policies need more than the sums:
 *
 * - A policy that looks at the last N calls needs their *order*. That is a list with one number for
 *   each *run*, a sequence of equal outcomes. The number is 4 times the run's length, plus 1 for
 *   failures or 2 for slow calls. So three successes and then two failures are `[4 * 3, 4 * 2 +
 *   1]`, which is `[12, 9]`.
 * - A slow call counts twice. The item's `summary` counts it as slow when it becomes slow. The
 *   item's `results` count it as a success or a failure when it ends.
 * - A failure rate would be too high if it used every report, because failures are reported earlier
 *   than successes. So the cluster computes rates only from an item's field `sample`. A regular
 *   report fills that field with all calls since the last regular report, which are the *period*.
 *   An early report leaves it empty. Despite its name, that field has nothing to do with the
 *   sampled calls that are defined below.
 *
 * Terms:
 *
 * - A *generation* is a number that the cluster raises with each change of the circuit's state. A
 *   call keeps the generation in which it was admitted. Only calls of the current generation can
 *   change the state.
 * - The *totals* are the circuit's statistics. An outcome that is reported with generation 0 counts
 *   only there, and changes no state.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *regular* report sends the waiting outcomes to the cluster, about once a second. An *early*
 *   report goes at once, because an outcome can change a decision.
 * - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for a
 *   class, which ignores its failures or counts them separately. All other failures count for the
 *   policy's *general rule*.
 * - A call is *slow* from the moment at which it has run for the policy's `slow_call_duration`,
 *   even if it never ends.
 * - A call is *sampled* if the client has chosen it at random for a report at once. A large fleet
 *   cannot report every call at once, so the cluster counts its consecutive failures only among the
 *   sampled calls.
 *
 * See "Items" in docs/internals/protocol.md.
 */

import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { FactCounts } from "./fact-counts.js";
import type { Reporting } from "./view.js";

export const KINDS = ["failures", "successes", "slow", "ignored", "rejected"] as const;
export type Kind = (typeof KINDS)[number];

const MAX_ITEMS = 128;
const MAX_CLASSES = 16;
/** A longer order is left out of the report. The cluster then estimates it. */
const MAX_RUNS = 256;
/** The most bytes of facts in all items of a circuit, so that they still fit into one request. */
const MAX_FACTS = 200_000;
/**
 * At this many calls, `old` is set aside and begins anew. A node accepts counts up to twice as
 * high.
 */
const FULL = 500_000_000;

/** Sums up a sequence of calls: their counts, their failures by class, and their order. */
export class Tally {
  successes = 0;
  failures = 0;
  slow = 0;
  ignored = 0;
  rejected = 0;
  private leadingSuccesses = 0;
  private leadingFailures = 0;
  private longestFailures = 0;
  private trailingFailures = 0;
  private classes: Map<string, number> | undefined;
  private readonly order: number[] = [];

  get calls(): number {
    return this.successes + this.failures + this.slow;
  }

  add(kind: Kind, count: number, errorClass = ""): void {
    if (count === 0) return;
    if (kind === "successes") {
      this.successes += count;
      this.trailingFailures = 0;
      if (this.failures === 0) this.leadingSuccesses += count;
      this.extendOrder(0, count);
    } else if (kind === "failures") {
      this.failures += count;
      this.trailingFailures += count;
      this.longestFailures = Math.max(this.longestFailures, this.trailingFailures);
      if (this.successes === 0) this.leadingFailures += count;
      this.countClass(errorClass, count);
      this.extendOrder(1, count);
    } else {
      this[kind] += count;
      if (kind === "slow") this.extendOrder(2, count);
    }
  }

  /** Adds the calls and the classes of `other`, without their order. */
  addTotals(other: Tally): void {
    for (const kind of KINDS) this.add(kind, other[kind]);
    for (const [name, count] of other.classes ?? []) this.countClass(name, count);
  }

  hasClass(name: string): boolean {
    return !!this.classes?.has(name);
  }

  counts(): wire.Counts {
    return withoutZeros({
      ...Object.fromEntries(KINDS.map((kind) => [kind, this[kind]])),
      leading_successes: this.leadingSuccesses,
      leading_failures: this.leadingFailures,
      longest_failures: this.longestFailures,
      trailing_failures: this.trailingFailures,
    });
  }

  /** Returns the fields of an item. `sample` has the calls for the field of that name. */
  encode(sample: Tally | undefined, withOrder: boolean): wire.Tally {
    const tally: wire.Tally = { summary: this.counts() };
    // The order describes the period if the item has one, and else the item's own calls.
    const { calls, failures, slow, order } = sample ?? this;
    if (this.classes) tally.classes = Object.fromEntries(this.classes);
    if (sample) tally.sample = withoutZeros({ calls, failures, slow });
    if (withOrder && order.length <= MAX_RUNS && calls < 2 ** 30) tally.order = order;
    return tally;
  }

  private countClass(name: string, count: number): void {
    if (!name) return;
    this.classes ??= new Map();
    const known = this.classes.get(name) ?? 0;
    if (known > 0 || this.classes.size < MAX_CLASSES) this.classes.set(name, known + count);
  }

  /** Adds calls to the order. `code` is 0 for successes, 1 for failures and 2 for slow calls. */
  private extendOrder(code: number, count: number): void {
    const { order } = this;
    const last = order.length > 0 ? order[order.length - 1] : undefined;
    if (last !== undefined && last % 4 === code) order[order.length - 1] = last + 4 * count;
    else if (order.length <= MAX_RUNS) order.push(4 * count + code);
  }
}

/** One entry of a report. */
export class Item {
  /** All outcomes. A slow call counts here only as slow, and not by how it ends. */
  readonly summary = new Tally();
  /** All calls that have ended, slow or not. */
  readonly results = new Tally();
  /** The calls that were sampled for a report at once. */
  readonly sampled = new Tally();
  /** Whether the item has a slow call, or the end of one. Only then is `results` reported. */
  hasSlow = false;
  /** The item takes no further outcome. */
  complete: boolean;
  /** The last failure, whose reason the item reports. */
  failure: Failure | undefined;
  /**
   * What the client has read from the errors, such as a status or a code. The cluster uses these
   * *facts* to tell a wrong request, such as a 404, from an outage.
   */
  facts: FactCounts | undefined;
  /**
   * The rule that counts this item's failures. It is a class, a range such as `5xx`, or "" for the
   * general rule.
   */
  rule: string | undefined;

  constructor(
    /** Undefined if the calls were admitted before the cluster had told the client a generation. */
    readonly generation: number | undefined,
    /** The time of the item's first outcome. */
    public began = Infinity,
    /** The id of the permit, if the item has the outcome of a probe. */
    readonly permit = "",
  ) {
    this.complete = permit !== "";
  }

  get size(): number {
    return this.summary.calls + this.summary.ignored + this.summary.rejected;
  }

  get isEmpty(): boolean {
    return !this.hasSlow && this.size === 0;
  }

  /** Counts one outcome. `wasSlow` says that the call was counted as slow before it ended. */
  add(kind: Kind, failure: Failure | undefined, wasSlow: boolean): void {
    if (!wasSlow) this.summary.add(kind, 1, failure?.errorClass);
    if (kind === "successes" || kind === "failures") this.results.add(kind, 1, failure?.errorClass);
    if (wasSlow || kind === "slow") this.hasSlow = true;
    if (failure) this.failure = failure;
  }

  /**
   * Saves memory if the last failure has a large error text. A report needs only a short reason
   * from that text. So this makes the reason now, and the text can be freed.
   */
  shorten(): void {
    if (this.failure?.isLarge) this.failure.prepare();
  }

  /**
   * Returns the item as a report has it. `report` says which fields the cluster wants. `period` has
   * the calls for the field `sample`.
   */
  encode(name: wire.Name, report: Reporting, period: Item | undefined): wire.Item {
    const item: wire.Item = { name, ...this.summary.encode(period?.summary, report.order) };
    if (this.hasSlow || period?.hasSlow) item.results = this.results.encode(period?.results, report.order);
    // `consecutive` has the calls among which the cluster counts consecutive failures. It is needed
    // if the cluster asks for sampling (`report.share`), or if some call was not sampled.
    if (this.generation !== 0 && (report.share !== undefined || this.sampled.calls !== this.results.calls)) {
      item.consecutive = this.sampled.counts();
    }
    if (this.generation !== undefined) item.generation = this.generation;
    if (this.permit) item.permit_id = this.permit;
    // Facts may name only a class that the item has counted, so they are encoded with those
    // classes.
    if (this.facts) item.facts = this.facts.encode((item.results ?? item).classes);
    if (this.failure) {
      item.reason = this.failure.reason;
      item.retry_after_ms = this.failure.retryAfter;
    }
    return item;
  }
}

/** The items of one circuit, in their order. */
export class Outcomes {
  /** The calls of the current generation since the last regular report. */
  period = new Item(0);
  private items: Item[] = [];
  /** The item that `old` returns. It has generation 0. */
  private totals = new Item(0);
  /** Earlier items of `old` that have reached `FULL`, and wait for their report. */
  private readonly full: Item[] = [];

  /** The item for outcomes that count only in the totals. It holds only sums, so it stays small. */
  get old(): Item {
    if (this.totals.size >= FULL) {
      this.full.push(this.totals);
      this.totals = new Item(0);
    }
    return this.totals;
  }

  get isEmpty(): boolean {
    return this.items.length + this.full.length === 0 && this.totals.isEmpty;
  }

  /** Whether a regular report would find nothing. */
  get isIdle(): boolean {
    return this.isEmpty && this.period.began === Infinity;
  }

  /** The counts of all that waits, by kind. */
  get counts(): wire.Counts {
    const all = [...this.full, this.totals, ...this.items];
    return withoutZeros(
      Object.fromEntries(KINDS.map((kind) => [kind, all.reduce((sum, item) => sum + item.summary[kind], 0)])),
    );
  }

  /** The item that takes the next outcome. If too many items wait, that is `old`. */
  itemFor(
    generation: number | undefined,
    permit: string,
    rule: string | undefined,
    now: number,
    failure?: Failure,
  ): Item {
    const { items } = this;
    const last = items.length > 0 ? items[items.length - 1] : undefined;
    if (last && !permit && !last.complete && last.generation === generation) {
      const hasRule = rule === undefined || (last.rule ?? rule) === rule;
      // An item has room for only a few different facts. A failure with further ones needs a new
      // item.
      const hasRoom = !failure || !last.facts || last.facts.fits(failure);
      // When half of the items are used, failures of different rules share an item.
      if ((hasRule && hasRoom) || items.length >= MAX_ITEMS / 2) return last;
    }
    if (items.length >= MAX_ITEMS) return this.old;
    last?.shorten();
    const item = new Item(generation, now, permit);
    items.push(item);
    return item;
  }

  addFacts(item: Item, failure: Failure, duration: number | undefined): void {
    (item.facts ??= new FactCounts()).add(failure, duration, () => this.hasRoomForFacts());
  }

  /**
   * Moves the outcomes of the items that began before this time to `old`. They keep their classes
   * and facts, so that the totals can tell wrong requests from failures. The items of probes stay,
   * because only the cluster knows whether their permits still count.
   */
  expire(before: number): void {
    if (this.period.began < before) this.period = new Item(0);
    if ((this.items[0]?.began ?? Infinity) >= before) return;
    const isOld = (item: Item): boolean => item.began < before && !item.permit;
    for (const item of this.items.filter(isOld)) {
      const { old } = this;
      old.summary.addTotals(item.summary);
      old.results.addTotals(item.results);
      if (item.facts)
        (old.facts ??= new FactCounts()).addAll(item.facts, (name) => item.results.hasClass(name));
      old.hasSlow ||= item.hasSlow;
      item.shorten();
      old.failure = item.failure ?? old.failure;
    }
    this.items = this.items.filter((item) => !isOld(item));
  }

  /**
   * Removes the items for a report. `generation` is the current one, and `regular` says whether the
   * report is a regular one. If the policy has a rate, a regular report puts the period into the
   * last item of that generation.
   */
  take(name: wire.Name, report: Reporting, generation: number | undefined, regular: boolean): Taken[] {
    const { items, period } = this;
    this.items = [];
    if (!this.totals.isEmpty) {
      items.unshift(this.totals);
      this.totals = new Item(0);
    }
    // Only some of the full items go at a time, which bounds the size of a report.
    items.unshift(...this.full.splice(0, MAX_ITEMS / 4));
    let withSample: Item | undefined;
    if (regular && period.began < Infinity) {
      this.period = new Item(0);
      if (report.rates) {
        withSample = items.findLast((item) => item.generation === generation && !item.permit);
        if (!withSample) items.push((withSample = new Item(generation, period.began)));
      }
    }
    return items.map((item) => {
      // If the policy has a rate, each item that can change the state gets the field `sample`. All
      // but one get it empty, so that no call counts twice for the rate.
      const empty = report.rates && item.generation ? new Item(0) : undefined;
      return { began: item.began, item: item.encode(name, report, item === withSample ? period : empty) };
    });
  }

  private hasRoomForFacts(): boolean {
    const all = [...this.full, this.totals, ...this.items];
    return all.reduce((sum, { facts }) => sum + (facts?.bytes ?? 0), 0) < MAX_FACTS;
  }
}

/** An item that is ready to be sent. */
export interface Taken {
  /** The time of the item's first outcome. */
  readonly began: number;
  readonly item: wire.Item;
}

function withoutZeros(counts: wire.Counts): wire.Counts {
  return Object.fromEntries(Object.entries(counts).filter(([, count]) => count > 0));
}

/**
 * The outcomes of one circuit that wait for their report to the cluster.
 *
 * A client does not report each call. It sums calls up in *items*, the entries of a report. For
 * example, the calls F F S F F F S F (F is a failure, S a success) give 6 failures and 2 successes.
 * The item also says that 2 failures lead, that 1 trails, and that the longest run has 3. So the
 * cluster can count consecutive failures across items.
 *
 * A new item begins for another generation, for a probe, and for a failure that another rule of the
 * policy counts. At most 128 items wait. Outcomes that are too old to change the state, or that
 * find no room, go to the item `old`, which has generation 0.
 *
 * Some policies need more than the sums:
 *
 * - The *order* lists the runs of equal outcomes. Each is 4 times its length, plus 1 for failures
 *   or 2 for slow calls. So three successes and two failures are `[12, 9]`.
 * - A slow call counts in `summary` when it becomes slow, and in `results` when it ends.
 * - Failures are reported earlier than successes, which would distort a failure rate. So rates use
 *   only an item's `sample`. A regular report fills it with all calls of the *period* since the
 *   last regular report, and an early report leaves it empty.
 *
 * Terms:
 *
 * - A *generation* is a number that rises with each change of the circuit's state. A call belongs
 *   to the generation that has admitted it, and only calls of the current one can change the state.
 * - The *totals* are the circuit's statistics. An outcome that is reported with generation 0 counts
 *   only there, and changes no state.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *regular* report goes to the cluster about once a second. An *early* one goes at once,
 *   because an outcome can change a decision.
 * - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for a
 *   class, which ignores its failures or counts them separately.
 * - The *facts* of a failure are what the client has read from its error, such as a status or a
 *   code. By them, the cluster tells a wrong request, such as a 404, from an outage.
 * - A call is *slow* from the moment at which it passes the policy's `slow_call_duration`, even if
 *   it never ends.
 * - A *sampled* call is one of a random share that the client reports at once. In a large fleet,
 *   only these count for the rule about consecutive failures.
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
const MAX_RUNS = 256;
/** With so many bytes of facts, all items of a circuit still fit into a request. */
const MAX_FACTS = 200_000;
/** At this many calls, `old` begins a new item. The node accepts counts up to twice as high. */
const FULL = 500_000_000;

/** The summary, classes and order of a sequence of calls. */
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

  encode(sample: Tally | undefined, withOrder: boolean): wire.Tally {
    const tally: wire.Tally = { summary: this.counts() };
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

  private extendOrder(code: number, count: number): void {
    const { order } = this;
    const last = order.length > 0 ? order[order.length - 1] : undefined;
    if (last !== undefined && last % 4 === code) order[order.length - 1] = last + 4 * count;
    else if (order.length <= MAX_RUNS) order.push(4 * count + code);
  }
}

/** One entry of a report. */
export class Item {
  readonly summary = new Tally();
  /** All calls that have ended, slow or not. */
  readonly results = new Tally();
  /** The calls that were sampled for a report at once. */
  readonly sampled = new Tally();
  hasSlow = false;
  /** The item takes no further outcome. */
  complete: boolean;
  failure: Failure | undefined;
  facts: FactCounts | undefined;
  /** The class or range whose rule counts the failures, or "" for the rule of the circuit. */
  rule: string | undefined;

  constructor(
    readonly generation: number | undefined,
    /** The time of the item's first outcome. */
    public began = Infinity,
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

  add(kind: Kind, failure: Failure | undefined, wasSlow: boolean): void {
    if (!wasSlow) this.summary.add(kind, 1, failure?.errorClass);
    if (kind === "successes" || kind === "failures") this.results.add(kind, 1, failure?.errorClass);
    if (wasSlow || kind === "slow") this.hasSlow = true;
    if (failure) this.failure = failure;
  }

  /** Frees the large error text of the last failure, by making its short reason now. */
  shorten(): void {
    if (this.failure?.isLarge) this.failure.prepare();
  }

  encode(name: wire.Name, report: Reporting, period: Item | undefined): wire.Item {
    const item: wire.Item = { name, ...this.summary.encode(period?.summary, report.order) };
    if (this.hasSlow || period?.hasSlow) item.results = this.results.encode(period?.results, report.order);
    if (this.generation !== 0 && (report.share !== undefined || this.sampled.calls !== this.results.calls)) {
      item.consecutive = this.sampled.counts();
    }
    if (this.generation !== undefined) item.generation = this.generation;
    if (this.permit) item.permit_id = this.permit;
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
  private totals = new Item(0);
  /** Earlier `totals`, of which each has taken many minutes to fill. */
  private readonly full: Item[] = [];

  /** The item for outcomes that count only in the totals. More outcomes take no more memory. */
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
      const hasRoom = !failure || !last.facts || last.facts.fits(failure);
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
   * Moves the items that began before this time to `old`. They keep their classes and facts, by
   * which the totals tell wrong requests from failures. The items of probes stay, because only the
   * node knows whether their permits still count.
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

  /** Removes all items. With rates, a regular report also has the sample of the period. */
  take(name: wire.Name, report: Reporting, generation: number | undefined, regular: boolean): Taken[] {
    const { items, period } = this;
    this.items = [];
    if (!this.totals.isEmpty) {
      items.unshift(this.totals);
      this.totals = new Item(0);
    }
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

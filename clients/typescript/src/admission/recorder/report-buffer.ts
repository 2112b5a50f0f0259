/**
 * Keeps the outcomes of one circuit until the next report takes them. A new item begins only where
 * the cluster must tell outcomes apart. An item that has waited too long must not open the circuit
 * any more, so it is merged into one that counts only in the statistics. See "Items" in
 * docs/internals/protocol.md.
 */

import * as wire from "../../base/wire.js";
import type { Failure } from "../../outcome/failure.js";
import type { GateContext } from "../context.js";
import type { CircuitState } from "../state.js";
import type { Ticket } from "../ticket.js";
import { FactCounts } from "./fact-counts.js";
import { Item, type Kind, KINDS, type Taken, totalOf } from "./outcomes.js";

const MAX_ITEMS = 128;
/** The most bytes of facts in all items of a circuit, so that they still fit into one request. */
const MAX_FACTS = 200_000;
/** At this many calls, `old` begins anew. A node accepts counts up to twice as high. */
const FULL = 500_000_000;
const EMPTY = new Item(0);

/** Describes a report that the recorder wants sent now. */
export interface Urgency {
  /** Only sampled calls cause the report, so a busy node may delay it for a moment. */
  readonly canWait?: boolean;
  /** The report counts as a regular one. The cluster computes failure rates only from those. */
  readonly regular?: boolean;
}

export class ReportBuffer {
  /** The calls of the current generation since the last regular report, for failure rates. */
  period = new Item(0);
  private items: Item[] = [];
  /** The item that `old` returns. It has generation 0. */
  private totals = new Item(0);
  /** Earlier items of `old` that have reached `FULL`, and wait for their report. */
  private readonly full: Item[] = [];

  constructor(
    private readonly context: GateContext,
    private readonly state: CircuitState,
    private readonly flushEarly: (urgency?: Urgency) => void,
  ) {}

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
    const total = (kind: Kind): number => this.all.reduce((sum, item) => sum + totalOf(item, kind), 0);
    return Object.fromEntries(KINDS.filter(total).map((kind) => [kind, total(kind)]));
  }

  /** Adds an outcome to the item to which it belongs, and returns that item. */
  record(ticket: Ticket, kind: Kind, now: number, failure?: Failure): Item {
    const { context } = this;
    const { view, report } = this.state;
    const { permit, wasSlow } = ticket;
    // The generations of a cluster that another one has replaced mean nothing to the new one.
    const foreign = ticket.cluster !== "" && ticket.cluster !== context.cluster;
    const wasInterrupted = ticket.began < context.clock.stalls.resumedAt;
    const generation = foreign || (!permit && wasInterrupted) ? 0 : ticket.generation;
    // Each switch between late and current calls would begin an item, so late ones share `old`.
    // Probes with a permit and failures with a time to retry keep their generation.
    const late = generation !== undefined && generation < (view.generation ?? 1);
    const item =
      context.alone || (late && !permit && !(generation && failure?.retryAfter))
        ? this.old
        : this.itemFor(generation, permit, failure && view.classes.ruleOf(failure.errorClass), now, failure);
    item.add(kind, failure, wasSlow);
    if (failure?.facts) {
      const duration = report.load && !ticket.items ? now - ticket.began : undefined;
      (item.facts ??= new FactCounts()).add(failure, duration, this.hasCapacityForFacts);
    }
    if (permit) {
      this.flushEarly();
    } else if ((report.rates || report.every_calls) && generation && generation === view.generation) {
      const { period } = this;
      // For a rate, a client error is a good call.
      if (failure && this.state.isExemptClientError(failure)) period.add("successes", undefined, wasSlow);
      else period.add(kind, failure, wasSlow);
      period.began = Math.min(period.began, now);
      if (period.summary.calls >= wire.limit(report.every_calls)) this.flushEarly({ regular: true });
    }
    return item;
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
      const hasCapacity = !failure || !last.facts || last.facts.fits(failure);
      // When half of the items are used, failures of different rules share an item.
      if ((hasRule && hasCapacity) || items.length >= MAX_ITEMS / 2) return last;
    }
    if (items.length >= MAX_ITEMS) return this.old;
    const item = new Item(generation, now, permit);
    items.push(item);
    return item;
  }

  /** Returns the time before which outcomes are too old to change the circuit's state. */
  oldBefore(now: number): number {
    const { view, report, recoveredAt } = this.state;
    const interval = Math.min(this.context.reportInterval, wire.limit(report.every_ms));
    const age = Math.max(view.offline.window, 2 * interval);
    return Math.max(recoveredAt, this.context.clock.stalls.resumedAt, now - age);
  }

  expireOld(now: number): void {
    this.expire(this.oldBefore(now));
  }

  /**
   * Moves the items that began before this time to `old`. They keep their classes and facts, which
   * give their meanings. Those of probes stay: only the cluster knows if a permit still counts.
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
      for (const [status, count] of item.clientErrors ?? []) old.countClientErrors(status, count);
      for (const [counter, count] of Object.entries(item.streams ?? {})) old.countStreams(counter, count);
      old.hasSlow ||= item.hasSlow;
      old.failure = item.failure ?? old.failure;
    }
    this.items = this.items.filter((item) => !isOld(item));
  }

  /**
   * Removes the items. In a regular report, the last of the current generation carries the period.
   */
  take(name: wire.Name, regular: boolean): Taken[] {
    const { report } = this.state;
    const { generation } = this.state.view;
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
      // The other items get an empty `sample`, so that no call counts twice for the rate.
      const empty = report.rates && item.generation ? EMPTY : undefined;
      return { began: item.began, item: item.encode(name, report, item === withSample ? period : empty) };
    });
  }

  private get all(): Item[] {
    return [...this.full, this.totals, ...this.items];
  }

  private readonly hasCapacityForFacts = (): boolean =>
    this.all.reduce((sum, { facts }) => sum + (facts?.bytes ?? 0), 0) < MAX_FACTS;
}

/**
 * Sums calls up in items, the units of a report, so that a report stays small however many calls it
 * covers. An item keeps enough about the order of its calls that the cluster decides as if it had
 * got them one by one. See "Items" in docs/internals/protocol.md.
 */

import type * as wire from "../../base/wire.js";
import type { Failure } from "../../outcome/failure.js";
import type { FactCounts } from "./fact-counts.js";

export const KINDS = ["failures", "successes", "slow", "ignored", "rejected"] as const;
export type Kind = (typeof KINDS)[number];

const MAX_CLASSES = 16;
const MAX_STATUSES = 16;
/** A longer order is left out of the report. The cluster then estimates it. */
const MAX_RUNS = 256;

/** Sums up a sequence of calls. Its public fields are exactly those of a `summary` in a report. */
export class Tally {
  successes = 0;
  failures = 0;
  slow = 0;
  ignored = 0;
  rejected = 0;
  leading_successes = 0;
  leading_failures = 0;
  longest_failures = 0;
  trailing_failures = 0;
  #classes: Map<string, number> | undefined;
  readonly #order: number[] = [];

  get calls(): number {
    return this.successes + this.failures + this.slow;
  }

  add(kind: Kind, count: number, errorClass = ""): void {
    if (count === 0) return;
    if (kind === "successes") {
      this.successes += count;
      this.trailing_failures = 0;
      if (this.failures === 0) this.leading_successes += count;
      this.extendOrder(0, count);
    } else if (kind === "failures") {
      this.failures += count;
      this.trailing_failures += count;
      this.longest_failures = Math.max(this.longest_failures, this.trailing_failures);
      if (this.successes === 0) this.leading_failures += count;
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
    for (const [name, count] of other.#classes ?? []) this.countClass(name, count);
  }

  hasClass(name: string): boolean {
    return !!this.#classes?.has(name);
  }

  /** Returns the fields of an item. `sample` has the calls for the field of that name. */
  encode(sample: Tally | undefined, withOrder = false): wire.Tally {
    const tally: wire.Tally = { summary: withoutZeros(this) };
    // The order describes the period if the item has one, and else the item's own calls.
    const { calls, failures, slow } = sample ?? this;
    const order = (sample ?? this).#order;
    if (this.#classes) tally.classes = Object.fromEntries(this.#classes);
    if (sample) tally.sample = withoutZeros({ calls, failures, slow });
    if (withOrder && order.length <= MAX_RUNS && calls < 2 ** 30) tally.order = order;
    return tally;
  }

  private countClass(name: string, count: number): void {
    if (!name) return;
    this.#classes ??= new Map();
    const known = this.#classes.get(name) ?? 0;
    if (known > 0 || this.#classes.size < MAX_CLASSES) this.#classes.set(name, known + count);
  }

  /** An entry is 4 times the length of a run, plus `code`: 0 for successes, 1 failures, 2 slow. */
  private extendOrder(code: number, count: number): void {
    const order = this.#order;
    const last = order.length > 0 ? order[order.length - 1] : undefined;
    if (last !== undefined && last % 4 === code) order[order.length - 1] = last + 4 * count;
    else if (order.length <= MAX_RUNS) order.push(4 * count + code);
  }
}

export class Item {
  /** All outcomes. A slow call counts here only as slow, and not by how it ends. */
  readonly summary = new Tally();
  /** All calls that have ended, slow or not. */
  readonly results = new Tally();
  readonly sampled = new Tally();
  /** Whether the item has a slow call, or the end of one. Only then is `results` reported. */
  hasSlow = false;
  /** The item takes no further outcome. */
  complete: boolean;
  /** The last failure, whose reason the item reports. */
  failure: Failure | undefined;
  facts: FactCounts | undefined;
  /** The successes whose responses had a status from 400 to 499, by that status. */
  clientErrors: Map<number, number> | undefined;
  /** The counters `first_items`, `completed` and `broken`. */
  streams: wire.Counts | undefined;
  /** The rule that counts this item's failures: a class, a range such as `5xx`, or "". */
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
    return this.summary.calls + this.summary.ignored + this.summary.rejected + (this.streams?.completed ?? 0);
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

  /** Leaves out a new status if the item is full. */
  countClientErrors(status: number, count: number): void {
    const counts = (this.clientErrors ??= new Map<number, number>());
    if (counts.size < MAX_STATUSES || counts.has(status))
      counts.set(status, (counts.get(status) ?? 0) + count);
  }

  countStreams(counter: string, count = 1): void {
    const streams = (this.streams ??= {});
    streams[counter] = (streams[counter] ?? 0) + count;
  }

  /** The item as a report has it. `period` has the calls for the field `sample`. */
  encode(name: wire.Name, report: wire.Reporting, period: Item | undefined): wire.Item {
    const item: wire.Item = { name, ...this.summary.encode(period?.summary, report.order) };
    if (this.hasSlow || period?.hasSlow) item.results = this.results.encode(period?.results, report.order);
    if (this.generation !== 0 && (report.share !== undefined || this.sampled.calls !== this.results.calls)) {
      item.consecutive = withoutZeros(this.sampled);
    }
    if (this.generation !== undefined) item.generation = this.generation;
    if (this.permit) item.permit_id = this.permit;
    if (this.facts) item.facts = this.facts.encode((item.results ?? item).classes);
    if (this.clientErrors) item.client_errors = Object.fromEntries(this.clientErrors);
    if (this.streams) item.streams = this.streams;
    if (this.failure) {
      item.reason = this.failure.reason;
      item.retry_after_ms = this.failure.retryAfter;
    }
    return item;
  }
}

/** An item that is ready to be sent. */
export interface Taken {
  /** The time of the item's first outcome. */
  readonly began: number;
  readonly item: wire.Item;
}

/** What an item adds to the totals of a circuit. There, a stream counts at its end. */
export function totalOf({ summary, streams }: wire.Item | Item, kind: Kind): number {
  const balance = kind === "successes" && streams ? (streams.completed ?? 0) - (streams.first_items ?? 0) : 0;
  const counts: Partial<Record<Kind, number>> = summary;
  return (counts[kind] ?? 0) + balance;
}

function withoutZeros(counts: object): wire.Counts {
  const kept: wire.Counts = {};
  for (const [name, count] of Object.entries(counts)) if (count) kept[name] = count as number;
  return kept;
}

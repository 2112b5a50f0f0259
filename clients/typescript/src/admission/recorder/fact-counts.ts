/**
 * Counts the failures of one report item by their class and their facts, such as a status or an
 * error code. The cluster uses these counts to tell client errors from an outage. See "Items" in
 * docs/internals/protocol.md.
 */

import type * as wire from "../../base/wire.js";
import { keyOf as keyOfFacts } from "../../outcome/facts.js";
import type { Failure } from "../../outcome/failure.js";

const MAX_ENTRIES = 16;
const MAX_DURATION = 2 ** 32 - 1;

export class FactCounts {
  /** The entry of the newest failure comes last. */
  private readonly entries = new Map<string, wire.FailureFacts>();
  /** The approximate size of the entries in a request. */
  bytes = 0;

  /** Whether the failure needs no entry, has one already, or can get a new one. */
  fits(failure: Failure): boolean {
    return !failure.facts || this.entries.size < MAX_ENTRIES || this.entries.has(keyOf(failure));
  }

  /**
   * Counts a failure that ran for `duration` milliseconds. Its facts are left out if they need a
   * new entry and none is free, or if `hasCapacity` says that the report is too large.
   */
  add(failure: Failure, duration: number | undefined, hasCapacity: () => boolean): void {
    const key = keyOf(failure);
    if (!this.entries.has(key) && (this.entries.size >= MAX_ENTRIES || !hasCapacity())) return;
    const entry: wire.FailureFacts = { class: failure.errorClass, failures: 1, ...failure.facts };
    if (duration !== undefined) entry.duration_ms = Math.min(Math.ceil(duration), MAX_DURATION);
    this.put(key, entry);
  }

  /** Adds the entries of another item. A class that it had no room to count becomes empty. */
  addAll(other: FactCounts, hasClass: (name: string) => boolean): void {
    for (const [key, entry] of other.entries) {
      if (hasClass(entry.class)) this.put(key, { ...entry });
      // The key ends with the class.
      else this.put(key.slice(0, key.length - entry.class.length), { ...entry, class: "" });
    }
  }

  /** The entries for a report. An entry may name only a class that the item has counted. */
  encode(classes: wire.Counts = {}): wire.FailureFacts[] {
    return Array.from(this.entries.values(), (entry) =>
      Object.hasOwn(classes, entry.class) ? entry : { ...entry, class: "" },
    );
  }

  /** Adds an entry, or merges it with the known one, and moves it to the end. */
  private put(key: string, entry: wire.FailureFacts): void {
    const known = this.entries.get(key);
    if (known) entry.failures += known.failures;
    else if (this.entries.size >= MAX_ENTRIES) return;
    else this.bytes += JSON.stringify(entry).length;
    this.entries.delete(key);
    this.entries.set(key, entry);
  }
}

/** Failures with cached findings share their facts, so in an outage most have the last key. */
let last = { facts: {}, errorClass: "", key: "" };

function keyOf({ errorClass, facts = {} }: Failure): string {
  if (facts !== last.facts || errorClass !== last.errorClass)
    last = { facts, errorClass, key: `${keyOfFacts(facts)} ${errorClass}` };
  return last.key;
}

/** The failures of one item by their facts: "Facts" in docs/internals/protocol.md. */

import type * as wire from "../base/wire.js";
import { keyOf as keyOfFacts } from "../outcome/facts.js";
import type { Failure } from "../outcome/failure.js";

const MAX_ENTRIES = 16;
const MAX_DURATION = 2 ** 32 - 1;

export class FactCounts {
  /** The entry of the newest failure comes last. */
  private readonly entries = new Map<string, wire.FailureFacts>();
  /** The approximate size of the entries in a request. */
  bytes = 0;

  fits(failure: Failure): boolean {
    return !failure.facts || this.entries.size < MAX_ENTRIES || this.entries.has(keyOf(failure));
  }

  /** A new entry needs `hasRoom`, which says whether the report can take one. */
  add(failure: Failure, duration: number | undefined, hasRoom: () => boolean): void {
    const key = keyOf(failure);
    const known = this.entries.get(key);
    if (!known && (this.entries.size >= MAX_ENTRIES || !hasRoom())) return;
    const failures = (known?.failures ?? 0) + 1;
    const entry: wire.FailureFacts = { class: failure.errorClass, failures, ...failure.facts };
    if (duration !== undefined) entry.duration_ms = Math.min(Math.ceil(duration), MAX_DURATION);
    if (!known) this.bytes += JSON.stringify(entry).length;
    this.entries.delete(key);
    this.entries.set(key, entry);
  }

  /** `classes` are those of the item. A failure whose class has found no room there has none. */
  encode(classes: wire.Counts = {}): wire.FailureFacts[] {
    return Array.from(this.entries.values(), (entry) =>
      Object.hasOwn(classes, entry.class) ? entry : { ...entry, class: "" },
    );
  }
}

function keyOf({ errorClass, facts = {} }: Failure): string {
  return `${keyOfFacts(facts)} ${errorClass}`;
}

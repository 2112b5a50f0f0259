/** The failures of one item by their facts: "Facts" in docs/internals/protocol.md. */

import type { Failure } from "../failure.js";
import type * as wire from "../wire.js";

const MAX_ENTRIES = 16;

export class FactCounts {
  /** The entry of the newest failure comes last. */
  private readonly entries = new Map<string, wire.FailureFacts>();

  constructor(private readonly room = MAX_ENTRIES) {}

  fits(failure: Failure): boolean {
    return !failure.facts || this.entries.size < this.room || this.entries.has(keyOf(failure));
  }

  add(failure: Failure): void {
    if (!failure.facts || !this.fits(failure)) return;
    const key = keyOf(failure);
    const failures = (this.entries.get(key)?.failures ?? 0) + 1;
    this.entries.delete(key);
    this.entries.set(key, { class: failure.errorClass, failures, ...failure.facts });
  }

  /** `classes` are those of the item. A failure whose class has found no room there has none. */
  encode(classes: wire.Counts = {}): wire.FailureFacts[] {
    return Array.from(this.entries.values(), (entry) =>
      Object.hasOwn(classes, entry.class) ? entry : { ...entry, class: "" },
    );
  }
}

function keyOf({ errorClass, facts = {} }: Failure): string {
  const { status, codes, timeout, network, retry_after_ms: time } = facts;
  return [status, codes?.join(), timeout, network, time === undefined, errorClass].join(" ");
}

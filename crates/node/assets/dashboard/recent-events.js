// The newest events of one circuit. Reports of failures cannot push the other events out.

/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */

/**
 * An event, or the reports of failures between two other events. Those have the sums, the time
 * and the reason of the newest report, and in `since` the time of the oldest one.
 * @typedef {CircuitEvent & { since?: string }} EventRow
 */

const [MAX_FAILURES, MAX_OTHERS] = [1_000, 100];

export class RecentEvents {
  /** The oldest first. @type {CircuitEvent[]} */
  #failures = [];
  /** The oldest first. @type {CircuitEvent[]} */
  #others = [];
  /** @type {EventRow[] | undefined} */
  #rows;

  /** @param {CircuitEvent} event It can be older than others, or known. */
  add(event) {
    const [events, limit] = event.type === "failure" ? [this.#failures, MAX_FAILURES] : [this.#others, MAX_OTHERS];
    const before = events.findLastIndex(({ revision }) => revision <= event.revision);
    if (events[before]?.revision === event.revision) return;
    events.splice(before + 1, 0, event);
    if (events.length > limit) events.shift();
    this.#rows = undefined;
  }

  /** The newest first. */
  get rows() {
    this.#rows ??= folded([...this.#failures, ...this.#others].sort((a, b) => b.revision - a.revision));
    return this.#rows;
  }
}

/** @param {CircuitEvent[]} events The newest first. */
function folded(events) {
  /** @type {EventRow[]} */
  const rows = [];
  for (const event of events) {
    const newer = rows.at(-1);
    if (event.type !== "failure" || newer?.type !== "failure") {
      rows.push({ ...event });
      continue;
    }
    newer.count += event.count;
    newer.since = event.time;
    newer.reason ??= event.reason;
    if (event.classes) newer.classes = sum(newer.classes ?? {}, event.classes);
  }
  return rows;
}

/** @param {Record<string, number>[]} counts */
function sum(...counts) {
  // A class can have any name, also `__proto__`.
  const sums = new Map();
  for (const [name, count] of counts.flatMap(Object.entries)) sums.set(name, (sums.get(name) ?? 0) + count);
  return Object.fromEntries(sums);
}

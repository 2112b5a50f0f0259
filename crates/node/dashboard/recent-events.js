// The newest events of one circuit. Reports of failures cannot push the other events out.

/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */

/**
 * An event, or the reports of failures between two other events. Those have the sums, the time
 * and the reason of the newest report, and in `since` the time of the oldest one.
 * @typedef {CircuitEvent & { since?: string }} EventRow
 */

/** @typedef {{ event: EventRow, all: EventRow[] }} Repeats `event` stands for `all`. */

const [MAX_FAILURES, MAX_OTHERS] = [1_000, 100];

/** From so many on, equal events share a row. */
const MIN_REPEATS = 3;
/** After a longer silence, equal events belong to another outage. */
const MAX_SILENCE_MS = 10 * 60_000;
/** What a circuit does by itself, again and again. */
const REPEATING = /^(failure|reporter_suspect|probe_|shadow_|circuit_|shedding_|condition_|expiry_changed)/;

export class RecentEvents {
  /** The oldest first. @type {CircuitEvent[]} */
  #failures = [];
  /** The oldest first. @type {CircuitEvent[]} */
  #others = [];
  /** @type {EventRow[] | undefined} */
  #rows;

  /** @param {CircuitEvent} added It can be older than others, or known. */
  add(added) {
    // If a report begins with successes, their event has the classes of the failures that follow.
    if (added.type === "success" && !added.summary?.failures) return;
    const event = added.type === "success" ? { ...added, type: "failure", count: 0, reason: undefined } : added;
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

/** @param {EventRow[]} events The newest first. */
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
    newer.since = event.since ?? event.time;
    newer.reason ??= event.reason;
    if (event.classes) newer.classes = sum(newer.classes ?? {}, event.classes);
  }
  return rows;
}

/**
 * Folds the events that repeat, also in turns with others, into the row of the newest one. Nothing
 * moves past what somebody has done.
 * @param {EventRow[]} events The newest first.
 * @returns {Repeats[]}
 */
export function repeats(events) {
  /** @type {Map<string, EventRow[]>} */
  const groups = new Map();
  let run = 0;
  for (const [i, event] of events.entries()) {
    const { type, subtype, cause, rule, suspects, shedding, shadow, time } = event;
    const isOwn = cause !== "manual" && REPEATING.test(subtype ?? type);
    if (!isOwn || Date.parse(events[i - 1]?.time) - Date.parse(time) > MAX_SILENCE_MS) run += 1;
    const key = JSON.stringify([run, subtype ?? type, cause, rule?.kind, suspects, shedding?.cause, !shadow, subtype === "condition_updated" && event.condition]);
    const group = groups.get(key) ?? [];
    group.push(event);
    groups.set(key, group);
    if (!isOwn) run += 1;
  }
  const rows = [...groups.values()].flatMap((all) => (all.length < MIN_REPEATS ? all.map((event) => [event]) : [all]));
  return rows.map((all) => ({ event: all[0].type === "failure" ? folded(all)[0] : all[0], all })).sort((a, b) => b.event.revision - a.event.revision);
}

/** @param {Record<string, number>[]} counts */
function sum(...counts) {
  // A class can have any name, also `__proto__`.
  const sums = new Map();
  for (const [name, count] of counts.flatMap(Object.entries)) sums.set(name, (sums.get(name) ?? 0) + count);
  return Object.fromEntries(sums);
}

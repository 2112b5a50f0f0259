// How a circuit is doing: its state, and for a closed one also what its calls say. Each page takes
// the colour of a circuit from here.

import { STATES } from "./state.js";
import { changedAt, currentFigures, isFailing } from "./traffic.js";

/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").Circuit} Circuit */

/** @typedef {import("./types.js").State | "shedding" | "failing"} Condition The last two are closed. */
/** @typedef {{ condition: Condition, unsuccessful?: number }} Health With the current share of unsuccessful calls. */

/** The conditions with their names, the worst first. @type {Record<Condition, string>} */
export const CONDITIONS = { open: STATES.open, half_open: STATES.half_open, shedding: "Shedding", failing: "Failing", closed: STATES.closed };

export const WORST_FIRST = /** @type {Condition[]} */ (Object.keys(CONDITIONS));

/** How long the list and the page of a circuit point to an incident that has ended. */
export const REMEMBERED_MS = 3_600_000;

/**
 * @param {Circuit} circuit
 * @param {Traffic | undefined} traffic
 * @param {number} now Cluster time, in milliseconds.
 * @returns {Condition}
 */
export function conditionOf(circuit, traffic, now) {
  const { state, shedding, mode, last_failure_at: failedAt } = circuit;
  if (state !== "closed") return state;
  if (shedding && !mode) return "shedding";
  if (!traffic || !isFailing(currentFigures(circuit, traffic, now))) return "closed";
  // Clients report the calls of an incident also after its end.
  const changed = changedAt(circuit, now);
  const isOver = changed !== undefined && !(failedAt && Date.parse(failedAt) > changed);
  return isOver ? "closed" : "failing";
}

/**
 * The figures to show. `undefined`: there are no calls, or the circuit has recovered and the figures
 * still have the calls of its incident.
 * @param {Circuit} circuit
 * @param {Traffic | undefined} traffic
 * @param {number} now Cluster time, in milliseconds.
 */
export function shownFigures(circuit, traffic, now) {
  const figures = traffic && currentFigures(circuit, traffic, now);
  if (!figures?.perSecond) return undefined;
  return isFailing(figures) && conditionOf(circuit, traffic, now) === "closed" ? undefined : figures;
}

/**
 * The last incident of a circuit that has none now, if it has ended not long ago.
 * @param {Circuit} circuit
 * @param {number} now Cluster time, in milliseconds.
 */
export function recentIncident({ incident, last_incident: last }, now) {
  if (incident || !last?.ended_at) return undefined;
  const endedAt = Date.parse(last.ended_at);
  return now - endedAt < REMEMBERED_MS ? { incident: last, endedAt, lastedMs: endedAt - Date.parse(last.started_at) } : undefined;
}

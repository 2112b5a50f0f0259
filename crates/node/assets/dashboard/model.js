// The circuits of the cluster, kept up to date by events.
//
// Circuits are replaced, never changed, so a copy of the table is a snapshot.

import { conditionOf, recentIncident, shownFigures } from "./condition.js";
import { HEALTHY, currentFigures, rank } from "./traffic.js";

/** @typedef {import("./condition.js").Condition} Condition */
/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").State} State */

/**
 * @typedef Query
 * @property {string} search Words that the name, the scope or the metadata contain.
 * @property {string | null} scope Only circuits of this scope; `""`: without one; `null`: all.
 * @property {Condition[]} states Only circuits in these conditions; empty: all.
 *
 * @typedef {Record<Condition, number>} Counts
 *
 * @typedef Selected
 * @property {Circuit[]} circuits Open ones first, then half-open ones, then closed ones. Of the closed
 *   ones, those that shed come first, then the failing ones, those with a recent incident, those with
 *   a few failed calls, and those with a mode.
 * @property {Counts} counts The circuits in each condition, whatever conditions the query selects.
 *
 * @typedef {{ circuit: Circuit, text: string }} Entry `text` is what a search looks at.
 */

/**
 * A name as a key. Names have no control characters.
 * @param {CircuitName} name
 */
export function keyOf(name) {
  return name.scope === undefined ? name.identifier : `${name.scope}\0${name.identifier}`;
}

export class Model {
  /** @type {Map<string, Entry>} */
  #entries = new Map();
  /** @type {Entry[]} By scope, then by identifier. */
  #sorted = [];
  /** @type {Record<State, number>} */
  #counts = { open: 0, half_open: 0, closed: 0 };
  /** The keys of the circuits that shed calls. @type {Set<string>} */
  #shedding = new Set();
  /** The traffic of the circuits with the most failures, by key. @type {Map<string, Traffic>} */
  traffic = new Map();

  /**
   * The number of circuits in each condition.
   * @param {number} now Cluster time, in milliseconds.
   * @returns {Counts}
   */
  counts(now) {
    const counts = { ...this.#counts, shedding: 0, failing: 0 };
    for (const { condition } of this.#assess(now).values()) {
      counts.closed -= 1;
      counts[condition] += 1;
    }
    return counts;
  }

  /**
   * `undefined`: the circuit is not registered.
   * @param {CircuitName} name
   * @param {number} now Cluster time, in milliseconds.
   * @returns {import("./condition.js").Health | undefined}
   */
  health(name, now) {
    const [circuit, traffic] = [this.get(name), this.traffic.get(keyOf(name))];
    return circuit && { condition: conditionOf(circuit, traffic, now), unsuccessful: shownFigures(circuit, traffic, now)?.unsuccessful };
  }

  /**
   * The conditions and ranks of the closed circuits that have traffic or shed calls.
   * @param {number} now
   */
  #assess(now) {
    /** @type {Map<Entry, { condition: Condition, rank: number }>} */
    const found = new Map();
    for (const key of [...this.traffic.keys(), ...this.#shedding]) {
      const [entry, traffic] = [this.#entries.get(key), this.traffic.get(key)];
      if (entry?.circuit.state !== "closed") continue;
      const place = traffic ? rank(currentFigures(entry.circuit, traffic, now)) : HEALTHY;
      found.set(entry, { condition: conditionOf(entry.circuit, traffic, now), rank: place });
    }
    return found;
  }

  get size() {
    return this.#entries.size;
  }

  /** A copy that does not change with this one. */
  copy() {
    const copy = new Model();
    for (const entry of this.#sorted) {
      const copied = { ...entry };
      copy.#entries.set(keyOf(entry.circuit.name), copied);
      copy.#sorted.push(copied);
    }
    copy.#counts = { ...this.#counts };
    copy.#shedding = new Set(this.#shedding);
    copy.traffic = this.traffic;
    return copy;
  }

  /** @param {CircuitName} name */
  get(name) {
    return this.#entries.get(keyOf(name))?.circuit;
  }

  /**
   * Adds a circuit, or replaces it.
   * @param {Circuit} circuit
   */
  set(circuit) {
    const entry = this.#entries.get(keyOf(circuit.name));
    this.#counts[circuit.state] += 1;
    if (circuit.shedding) this.#shedding.add(keyOf(circuit.name));
    else this.#shedding.delete(keyOf(circuit.name));
    if (entry) {
      this.#counts[entry.circuit.state] -= 1;
      if (entry.circuit.metadata !== circuit.metadata) entry.text = searchText(circuit);
      // A node does not send the last incident with a circuit.
      entry.circuit = { last_incident: entry.circuit.last_incident, ...circuit };
      return;
    }
    const added = { circuit, text: searchText(circuit) };
    this.#entries.set(keyOf(circuit.name), added);
    // Snapshots are sorted already: then this is the end.
    this.#sorted.splice(this.#position(circuit.name), 0, added);
  }

  /**
   * Notes an incident that has ended, unless a newer one is known.
   * @param {import("./types.js").CircuitIncident} ended
   */
  remember({ name, incident }) {
    const circuit = this.get(name);
    if (circuit && incident.ended_at && incident.id > (circuit.last_incident?.id ?? 0)) this.set({ ...circuit, last_incident: incident });
  }

  /** @param {CircuitName} name */
  delete(name) {
    const circuit = this.get(name);
    if (!circuit) return;
    this.#counts[circuit.state] -= 1;
    this.#entries.delete(keyOf(name));
    this.#shedding.delete(keyOf(name));
    this.#sorted.splice(this.#position(name), 1);
  }

  /**
   * Applies an event. Returns whether the event does not say everything about its circuit, so that
   * it must be read again.
   * @param {CircuitEvent & { name: CircuitName }} event
   */
  apply(event) {
    if (event.new_state === "unspecified") {
      this.delete(event.name);
      return false;
    }
    if (event.incident) this.remember({ name: event.name, incident: event.incident });
    const circuit = this.get(event.name);
    if (circuit && event.revision <= circuit.revision) return false;
    this.set(changed(circuit ?? unknown(event.name), event));
    return !circuit || (event.type === "configured" && !event.shedding) || event.type === "registration";
  }

  /**
   * Selects circuits.
   * @param {Query} query
   * @param {number} now Cluster time, in milliseconds.
   * @returns {Selected}
   */
  select({ search, scope, states }, now) {
    const words = search.toLowerCase().split(/\s+/).filter(Boolean);
    const assessed = this.#assess(now);
    const counts = { open: 0, half_open: 0, shedding: 0, failing: 0, closed: 0 };
    const group = () => /** @type {Circuit[]} */ ([]);
    const groups = { open: group(), half_open: group(), shedding: group(), recovered: group(), stray: group(), mode: group(), healthy: group() };
    const failingByRank = Array.from({ length: HEALTHY }, group);
    for (const entry of this.#sorted) {
      const { circuit, text } = entry;
      const inScope = scope === null || scope === (circuit.name.scope ?? "");
      if (!inScope || !words.every((word) => text.includes(word))) continue;
      const { condition, rank } = assessed.get(entry) ?? { condition: circuit.state, rank: HEALTHY };
      counts[condition] += 1;
      if (states.length > 0 && !states.includes(condition)) continue;
      if (condition === "failing") failingByRank[rank].push(circuit);
      else if (condition !== "closed") groups[condition]?.push(circuit);
      else if (recentIncident(circuit, now)) groups.recovered.push(circuit);
      else if (rank < HEALTHY) groups.stray.push(circuit);
      else groups[circuit.mode ? "mode" : "healthy"].push(circuit);
    }
    const { open, half_open: halfOpen, shedding, recovered, stray, mode, healthy } = groups;
    // The times of a node have one format and one zone, so they sort as text.
    const endOf = (/** @type {Circuit} */ circuit) => circuit.last_incident?.ended_at ?? "";
    recovered.sort((a, b) => Number(endOf(a) < endOf(b)) - Number(endOf(a) > endOf(b)));
    return { circuits: open.concat(halfOpen, shedding, ...failingByRank, recovered, stray, mode, healthy), counts };
  }

  /** The scopes of all circuits, sorted; `""` if some have none. */
  scopes() {
    return [...new Set(this.#sorted.map(({ circuit }) => circuit.name.scope ?? ""))];
  }

  /**
   * The position of the first circuit that does not come before this name.
   * @param {CircuitName} name
   */
  #position(name) {
    let [from, to] = [0, this.#sorted.length];
    const last = this.#sorted[to - 1];
    if (last && isBefore(last.circuit.name, name)) return to;
    while (from < to) {
      const middle = (from + to) >> 1;
      if (isBefore(this.#sorted[middle].circuit.name, name)) from = middle + 1;
      else to = middle;
    }
    return from;
  }
}

/** @param {Circuit} circuit */
function searchText({ name, metadata }) {
  return [name.scope ?? "", name.identifier, ...Object.entries(metadata).flat()].join("\n").toLowerCase();
}

/**
 * @param {CircuitName} one
 * @param {CircuitName} other
 */
function isBefore(one, other) {
  // Circuits without a scope come first.
  const [a, b] = [one.scope ?? "", other.scope ?? ""];
  return a === b ? one.identifier < other.identifier : a < b;
}

/**
 * A circuit of which only an event is known.
 * @param {CircuitName} name
 * @returns {Circuit}
 */
function unknown(name) {
  return {
    name,
    state: "closed",
    generation: 0,
    failure_count: 0,
    openings_in_a_row: 0,
    metadata: {},
    revision: 0,
    probes_in_flight: 0,
    probe_successes: 0,
  };
}

/**
 * The circuit after an event.
 * @param {Circuit} circuit
 * @param {CircuitEvent} event
 * @returns {Circuit}
 */
function changed(circuit, event) {
  const after = {
    ...circuit,
    revision: event.revision,
    generation: event.generation,
    failure_count: event.failure_count,
    openings_in_a_row: event.openings_in_a_row,
    last_reason: event.reason ?? circuit.last_reason,
  };
  if (event.incident) after.incident = event.incident.ended_at ? undefined : event.incident;
  // An event has no limit, and the last one belongs to another share.
  if (event.shedding) return { ...after, limit: undefined, shedding: event.subtype === "shedding_ended" ? undefined : event.shedding };
  // A transition ends the shedding.
  if (event.generation !== circuit.generation) after.shedding = undefined;
  if (event.type === "success") after.last_success_at = event.time;
  if (event.type === "failure") after.last_failure_at = event.time;
  if (event.type === "expiry_changed") after.expires_at = event.expires_at;
  if (event.mode) return { ...after, ...withMode(circuit, event) };
  if (event.shadow && circuit.mode) {
    // Only the state underneath the mode has changed.
    after.mode = {
      ...circuit.mode,
      underlying_state: event.shadow.new_state,
      underlying_expires_at: event.type === "shadow_opened" ? event.expires_at : undefined,
    };
  } else if (event.generation !== circuit.generation) {
    after.state = /** @type {State} */ (event.new_state);
    after.changed_at = event.time;
    after.expires_at = event.type === "circuit_opened" ? event.expires_at : undefined;
    if (event.type === "circuit_opened") after.opened_at = event.time;
    if (after.state === "closed") after.opened_at = undefined;
  }
  return after;
}

/**
 * What an event changes that sets or ends a mode.
 * @param {Circuit} circuit
 * @param {CircuitEvent} event
 * @returns {Partial<Circuit>}
 */
function withMode(circuit, { time, new_state: newState, expires_at: expiresAt, mode: change, reason, actor }) {
  const state = /** @type {State} */ (newState);
  const own = circuit.mode ?? {
    underlying_state: circuit.state,
    underlying_opened_at: circuit.opened_at,
    underlying_expires_at: circuit.expires_at,
    underlying_changed_at: circuit.changed_at,
  };
  if (!change || change.mode === "normal") {
    const { underlying_opened_at: openedAt, underlying_changed_at: changedAt } = own;
    return { state, expires_at: expiresAt, opened_at: openedAt, changed_at: changedAt ?? time, mode: undefined };
  }
  const mode = { ...own, mode: change.mode, set_at: time, ends_at: change.ends_at, reason, actor };
  const openedAt = state === "open" ? time : undefined;
  return { state, expires_at: expiresAt, opened_at: openedAt, changed_at: time, mode };
}

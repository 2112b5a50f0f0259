// The circuits of the cluster, kept up to date by events.
//
// Circuits are replaced, never changed, so a copy of the table is a snapshot.

import { visible } from "./format.js";
import { recentIncident } from "./state.js";
import { NOTABLE_SHARE, shownFigures } from "./traffic.js";

/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").Condition} Condition */
/** @typedef {import("./types.js").State} State */

/**
 * @typedef Query
 * @property {string} search Words that the name, the scope or the metadata contain.
 * @property {string | null} scope Only circuits of this scope; `""`: without one; `null`: all.
 * @property {Condition[]} conditions Only circuits in these conditions.
 * @property {string[]} states Also those in these `LINKED_STATES`. Both empty: all.
 *
 * @typedef {Record<Condition, number>} Counts
 *
 * @typedef {{ condition: Condition, unsuccessful?: number }} Health With the current share of unsuccessful calls.
 *
 * @typedef Selected
 * @property {Circuit[]} circuits The worst condition first. Outages with calls come before idle
 *   ones, and those before the circuits that somebody has opened. Failing ones are sorted by their
 *   share of bad calls.
 *   Of the healthy ones, those with a recent incident come first, and then those with
 *   a few failed calls.
 * @property {Counts} counts The circuits in each condition, whatever conditions the query selects.
 *
 * @typedef {{ circuit: Circuit, text: string }} Entry `text` is what a search looks at.
 */

/**
 * What the parameter `state` of a link selects.
 * @type {Record<string, (circuit: Circuit) => boolean>}
 */
export const LINKED_STATES = {
  open: ({ state }) => state === "open",
  half_open: ({ state }) => state === "half_open",
  shedding: ({ shedding, mode }) => shedding !== undefined && !mode,
  closed: ({ state, condition }) => state === "closed" && (condition === "healthy" || condition === "forced"),
};

/** The shares between the groups of failing circuits. Rows with about the same share keep their places. */
const RANK_SHARES = [0.5, 0.2, 0.05, NOTABLE_SHARE, 0];

/** These events say all that has changed. The others with a subtype need a new read. */
const COMPLETE = ["shedding_started", "shedding_changed", "shedding_ended", "condition_updated", "suspension_started"];

/** @returns {Counts} */
const noCircuits = () => ({ down: 0, limited: 0, failing: 0, forced: 0, healthy: 0 });

/** @param {Traffic} [traffic] */
const isCalled = (traffic) => traffic !== undefined && traffic.calls_per_second + traffic.rejected_per_second > 0;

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
  #counts = noCircuits();
  /** The traffic of the circuits with the most failures, by key. @type {Map<string, Traffic>} */
  traffic = new Map();

  /** The number of circuits in each condition. */
  get counts() {
    return { ...this.#counts };
  }

  /**
   * `undefined`: the circuit is not registered.
   * @param {CircuitName} name
   * @param {number} now Cluster time, in milliseconds.
   * @returns {Health | undefined}
   */
  health(name, now) {
    const [circuit, traffic] = [this.get(name), this.traffic.get(keyOf(name))];
    return circuit && { condition: circuit.condition, unsuccessful: shownFigures(circuit, traffic, now)?.unsuccessful };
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
    this.#counts[circuit.condition] += 1;
    if (entry) {
      this.#counts[entry.circuit.condition] -= 1;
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
   * Takes from a node what changes without an event. A newer event wins.
   * @param {Circuit[]} unhealthy All closed circuits without a mode that are not healthy.
   * @param {number} revision The node has listed them at this revision or later.
   */
  settle(unhealthy, revision) {
    const listed = new Map(unhealthy.map((circuit) => [keyOf(circuit.name), circuit]));
    for (const [key, { circuit }] of this.#entries) {
      const found = listed.get(key);
      const isSettled = !found && (circuit.condition === "healthy" || circuit.state !== "closed" || circuit.mode);
      if (isSettled || (circuit.condition_revision ?? circuit.revision) > revision) continue;
      const { condition = "healthy", admitted_share: share, shedding, limit, division } = found ?? {};
      this.set({ ...circuit, condition, condition_revision: revision, admitted_share: share, shedding, limit, division });
    }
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
    this.#counts[circuit.condition] -= 1;
    this.#entries.delete(keyOf(name));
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
    const isIncomplete = event.subtype ? !COMPLETE.includes(event.subtype) : ["configured", "registration"].includes(event.type);
    // The condition of an event does not cover a ramp.
    const lacksCondition = event.condition && event.ramp_ends_at;
    return !circuit || isIncomplete || Boolean(lacksCondition);
  }

  /**
   * Selects circuits.
   * @param {Query} query
   * @param {number} now Cluster time, in milliseconds.
   * @returns {Selected}
   */
  select(query, now) {
    const isFound = finder(query);
    const counts = noCircuits();
    const group = () => /** @type {Circuit[]} */ ([]);
    const groups = { down: group(), idle: group(), opened: group(), limited: group(), forced: group(), recovered: group(), stray: group(), healthy: group() };
    const failingByRank = RANK_SHARES.map(group);
    const badShare = (/** @type {Circuit} */ circuit) => {
      const figures = shownFigures(circuit, this.traffic.get(keyOf(circuit.name)), now);
      return figures ? figures.unsuccessful + figures.slow : 0;
    };
    for (const { circuit, text } of this.#sorted) {
      if (!isFound(circuit, text)) continue;
      const { condition } = circuit;
      counts[condition] += 1;
      if (!hasSelectedCondition(query, circuit)) continue;
      if (condition === "failing") failingByRank[RANK_SHARES.findIndex((share) => badShare(circuit) >= share)].push(circuit);
      else if (condition === "down" && circuit.incident?.rule === "manual") groups.opened.push(circuit);
      else if (condition === "down" && !isCalled(this.traffic.get(keyOf(circuit.name)))) groups.idle.push(circuit);
      else if (condition !== "healthy") groups[condition].push(circuit);
      else if (recentIncident(circuit, now)) groups.recovered.push(circuit);
      else groups[badShare(circuit) > 0 ? "stray" : "healthy"].push(circuit);
    }
    const { down, idle, opened, limited, forced, recovered, stray, healthy } = groups;
    // The times of a node have one format and one zone, so they sort as text.
    const endOf = (/** @type {Circuit} */ circuit) => circuit.last_incident?.ended_at ?? "";
    recovered.sort((a, b) => Number(endOf(a) < endOf(b)) - Number(endOf(a) > endOf(b)));
    return { circuits: down.concat(idle, opened, limited, ...failingByRank, forced, recovered, stray, healthy), counts };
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

/**
 * Whether the list shows a circuit.
 * @param {Query} query
 * @param {Circuit} circuit
 */
export function isListed(query, circuit) {
  return hasSelectedCondition(query, circuit) && finder(query)(circuit, searchText(circuit));
}

/**
 * The test for the scope and the search of a query.
 * @param {Query} query
 * @returns {(circuit: Circuit, text: string) => boolean}
 */
function finder({ search, scope }) {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  return ({ name }, text) => (scope === null || scope === (name.scope ?? "")) && words.every((word) => text.includes(word));
}

/**
 * @param {Query} query
 * @param {Circuit} circuit
 */
function hasSelectedCondition({ conditions, states }, circuit) {
  return conditions.length + states.length === 0 || conditions.includes(circuit.condition) || states.some((state) => LINKED_STATES[state](circuit));
}

/** @param {Circuit} circuit */
function searchText({ name, metadata }) {
  // People paste a name as the page or the command line has printed it.
  const printed = (/** @type {(part: string) => string} */ show) => (name.scope === undefined ? "" : `${show(name.scope)}/`) + show(name.identifier);
  return [...new Set([printed(String), printed(visible)]), ...Object.entries(metadata).map((pair) => pair.join("="))].join("\n").toLowerCase();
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
    condition: "healthy",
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
    condition_revision: circuit.condition_revision ?? circuit.revision,
    generation: event.generation,
    failure_count: event.failure_count,
    openings_in_a_row: event.openings_in_a_row,
    last_reason: event.reason ?? circuit.last_reason,
  };
  if (event.condition) Object.assign(after, { condition: event.condition, condition_revision: event.revision, admitted_share: undefined });
  if (event.incident) after.incident = event.incident.ended_at ? undefined : event.incident;
  // No event has the condition `failing`.
  if (after.condition === "healthy" && ["suspension", "wrong_requests", "unanswered"].includes(after.incident?.rule ?? "")) Object.assign(after, { condition: "failing", condition_revision: event.revision });
  // An event has no limit, and the last one belongs to another share.
  if (event.shedding) return { ...after, limit: undefined, division: undefined, shedding: event.subtype === "shedding_ended" ? undefined : event.shedding };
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

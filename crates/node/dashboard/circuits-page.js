// The list of all circuits: the unhealthy ones first.
//
// Only the visible rows exist in the page, so its size does not matter. All rows have the same
// height.

import { circuitPath, request } from "./api.js";
import { COLUMNS, Row } from "./circuit-row.js";
import { InDoubt } from "./doubt.js";
import { number, visible } from "./format.js";
import { LINKED_STATES, keyOf } from "./model.js";
import { replaceUrl, useSearch } from "./parameters.js";
import { Paused } from "./poll.js";
import { ActionButton, Obstacles } from "./rights.js";
import { CONDITIONS, WORST_FIRST } from "./state.js";
import { TRAFFIC_INTERVAL_MS, trafficIn } from "./traffic.js";
import { html, useContext, useEffect, useLayoutEffect, useMemo, useRef, useState } from "./ui.js";
import { ROOT } from "./urls.js";

/** @typedef {import("./types.js").Condition} Condition */
/** @typedef {import("./model.js").Query} Query */
/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./worker.js").Update} Update */

/** Rows above and below the visible ones that are drawn. */
const MARGIN = 6;
/** Rows above and below the visible ones that the worker sends, so that scrolling needs no wait. */
const RESERVE = 80;

/**
 * @param {{ live: import("./live.js").Live, update: Update | null, now: number }} props
 *   `now` is cluster time.
 */
export function CircuitsPage({ live, update, now }) {
  const search = useSearch();
  const query = useMemo(() => queryIn(search), [search]);
  const doubt = useContext(InDoubt);
  const rows = useRef(/** @type {HTMLElement | null} */ (null));
  const list = update?.list;
  const view = useVisibleRows(rows, list?.total ?? 0);
  // A new range is requested before the old one ends.
  const from = Math.max(0, Math.floor(view.first / RESERVE) * RESERVE - RESERVE);
  const count = Math.ceil((view.count + 3 * RESERVE) / RESERVE) * RESERVE;
  useEffect(() => live.show({ kind: "list", query, first: from, count }), [query, from, count]);
  const offset = list?.first ?? 0;
  const first = Math.max(offset, view.first - MARGIN);
  const circuits = list?.circuits.slice(first - offset, view.first + view.count + MARGIN - offset) ?? [];
  const drawn = circuits.map((circuit, i) => ({ circuit, traffic: list?.traffic[first - offset + i], isKnown: true }));
  const lacking = list?.hasAllTraffic ? [] : drawn.filter(({ traffic }) => !traffic?.recent);
  const more = useMoreTraffic(lacking.map(({ circuit }) => circuit.name));
  for (const row of lacking) {
    const key = keyOf(row.circuit.name);
    row.traffic = more.get(key) ?? row.traffic;
    row.isKnown = more.has(key) || row.traffic !== undefined;
  }

  const change = (/** @type {Partial<Query>} */ changes) => {
    replaceUrl(urlOf({ ...query, ...changes }));
    if (rows.current && rows.current.getBoundingClientRect().top < 0) scrollTo(0, 0);
  };
  const isKnown = list && (list.registered > 0 || (update.connection.status === "live" && !doubt));
  if (!isKnown) return html`<main><h1>Circuits</h1><p class="note">${doubt ? "The circuits are not known." : "Loading..."}</p></main>`;
  if (list.registered === 0) return html`<${Welcome} />`;
  /** @type {[import("./dialogs.js").Action, string][]} */
  const buttons = [[{ kind: "bulk", query, scopes: list.scopes }, "Change several..."], [{ kind: "register" }, "Register a circuit"]];
  return html`
    <main>
      <div class="title">
        <h1>Circuits</h1>
        <p class="actions">${buttons.map(([action, label]) => html`<${ActionButton} action=${action}>${label}<//>`)}</p>
      </div>
      <${Obstacles} buttons=${buttons} />
      <${Filters} query=${query} list=${list} change=${change} />
      ${query.states.length > 0 && html`
        <p class="note">This link selects circuits that are ${query.states.join(" or ").replace("_", "-")}. <button class="link" onClick=${() => change({ states: [] })}>Remove this filter</button></p>
      `}
      ${list.total === 0 && html`<p class="note">${doubt ? "No circuit matched, as last known." : "No circuit matches."} <button class="link" onClick=${() => change(ALL)}>Show all</button></p>`}
      <p class="note narrow">Rates and shares of the last 30 s</p>
      <div role="table" aria-label="Circuits" aria-rowcount=${list.total + 1} class="circuits">
        <div role="rowgroup" class="head">
          <div role="row" aria-rowindex="1" class="row">
            ${COLUMNS.map(([cell, name]) => html`<span role="columnheader" class=${cell}>${name} ${["calls", "share"].includes(cell) && html`<small>last 30 s</small>`}</span>`)}
          </div>
        </div>
        <div role="rowgroup" class="body" ref=${rows} onKeyDown=${moveFocus} style=${{ height: `calc(var(--row) * ${list.total})` }}>
          ${drawn.map((row, i) => html`
            <${Row} key=${keyOf(row.circuit.name)} ...${row} hasStall=${list.hasStall} index=${first + i} now=${now} />
          `)}
        </div>
      </div>
    </main>
  `;
}

/** @type {Query} */
const ALL = { search: "", scope: null, conditions: [], states: [] };

/**
 * @param {string} search The query of a URL.
 * @returns {Query}
 */
function queryIn(search) {
  const url = new URLSearchParams(search);
  const states = url.getAll("state");
  return {
    search: url.get("search") ?? "",
    scope: url.get("scope"),
    // Links also have `state=failing`.
    conditions: WORST_FIRST.filter((condition) => [...url.getAll("condition"), ...states].includes(condition)),
    states: Object.keys(LINKED_STATES).filter((state) => states.includes(state)),
  };
}

/** @param {Query} query */
function urlOf({ search, scope, conditions, states }) {
  const url = new URLSearchParams([...conditions.map((condition) => ["condition", condition]), ...states.map((state) => ["state", state])]);
  if (search) url.set("search", search);
  if (scope !== null) url.set("scope", scope);
  return url.size > 0 ? `${ROOT}?${url}` : ROOT;
}

/** @param {{ query: Query, list: NonNullable<Update["list"]>, change: (changes: Partial<Query>) => void }} props */
function Filters({ query, list, change }) {
  const { conditions } = query;
  const doubt = useContext(InDoubt);
  // A link can name a scope without circuits.
  const scopes = query.scope === null || list.scopes.includes(query.scope) ? list.scopes : [...list.scopes, query.scope];
  const toggle = (/** @type {Condition} */ condition) => {
    change({ conditions: conditions.includes(condition) ? conditions.filter((each) => each !== condition) : [...conditions, condition], states: [] });
  };
  const onScope = (/** @type {Event} */ { target }) => {
    const { value } = /** @type {HTMLSelectElement} */ (target);
    change({ scope: value === "all" ? null : value.slice(1) });
  };
  const scopeName = (/** @type {string} */ scope) => (scope === "" ? "No scope" : visible(scope));
  return html`
    <div class="filters">
      <input
        type="search" id="search" placeholder="Search (press /)" aria-label="Search by name, scope or metadata"
        value=${query.search} onInput=${(/** @type {any} */ event) => change({ search: event.target.value })}
      />
      ${(list.scopes.length > 1 || query.scope !== null) && html`
        <select aria-label="Scope" onChange=${onScope}>
          <option value="all" selected=${query.scope === null}>All scopes</option>
          ${scopes.map((scope) => html`<option value=${`=${scope}`} selected=${query.scope === scope}>${scopeName(scope)}</option>`)}
        </select>
      `}
      ${doubt && html`<span class="note last-known">Last known:</span>`}
      <span role="group" aria-label="Condition" class="states">
        ${WORST_FIRST.map((condition) => html`
          <button aria-pressed=${conditions.includes(condition)} onClick=${() => toggle(condition)}>
            <span class=${`badge ${condition} ${list.counts[condition] > 0 && !doubt ? "" : "none"}`}>${CONDITIONS[condition]}</span> <span class="count">${number(list.counts[condition])}</span>
          </button>
        `)}
      </span>
    </div>
  `;
}

/**
 * Reads the traffic of rows for which the worker has no series: it has those of 100 circuits.
 * @param {CircuitName[]} names
 */
function useMoreTraffic(names) {
  const isPaused = useContext(Paused);
  const [found, setFound] = useState(/** @type {Map<string, Traffic | undefined>} */ (new Map()));
  const wanted = useRef(names);
  wanted.current = names;
  useEffect(() => {
    if (isPaused) return undefined;
    let isCurrent = true;
    const readOne = async (/** @type {CircuitName} */ name) => {
      const list = await request("GET", circuitPath(name, "traffic", { with_series: true }));
      const traffic = trafficIn(list).at(0);
      // Without an entry in an incomplete answer, the circuit can still have calls.
      return traffic || !list.incomplete ? [/** @type {const} */ ([keyOf(name), traffic])] : [];
    };
    const read = async () => {
      const asked = document.hidden ? [] : wanted.current;
      const answers = await Promise.allSettled(asked.map(readOne));
      if (!isCurrent) return;
      if (asked.length > 0) setFound(new Map(answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []))));
      timer = setTimeout(read, TRAFFIC_INTERVAL_MS);
    };
    let timer = setTimeout(read, TRAFFIC_INTERVAL_MS);
    return () => {
      isCurrent = false;
      clearTimeout(timer);
    };
  }, [isPaused]);
  return found;
}

function Welcome() {
  return html`
    <main class="welcome">
      <h1>No circuit is registered yet</h1>
      <p>
        A circuit protects your services from a dependency that fails: after some failures, all of them stop calling it
        for a while. Services register their circuits when they start. To try it, register one here.
      </p>
      <p><${ActionButton} class="primary" action=${{ kind: "register" }}>Register a circuit<//></p>
      <${Obstacles} buttons=${[[{ kind: "register" }, "Register a circuit"]]} />
      <p class="note"><code>brama dev --demo</code> starts a cluster with simulated services and an outage.</p>
    </main>
  `;
}

/**
 * Which rows are visible: the first one, and their number.
 * @param {{ current: HTMLElement | null }} rows
 * @param {number} total
 */
function useVisibleRows(rows, total) {
  const [view, setView] = useState({ first: 0, count: 30 });
  useLayoutEffect(() => {
    const measure = () => {
      if (!rows.current) return;
      const { top, height } = rows.current.getBoundingClientRect();
      if (total === 0 || height === 0) return;
      const row = height / total;
      const first = Math.min(Math.max(0, Math.floor(-top / row)), total - 1);
      const count = Math.ceil(innerHeight / row) + 1;
      setView((view) => (view.first === first && view.count === count ? view : { first, count }));
    };
    measure();
    addEventListener("scroll", measure, { passive: true });
    addEventListener("resize", measure);
    return () => {
      removeEventListener("scroll", measure);
      removeEventListener("resize", measure);
    };
  }, [total]);
  return view;
}

/**
 * The arrow keys move from row to row.
 * @param {KeyboardEvent} event
 */
function moveFocus(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  const row = event.target instanceof Element && event.target.closest(".row");
  if (!step || !row || !row.parentElement) return;
  event.preventDefault();
  const index = Number(row.getAttribute("aria-rowindex")) + step;
  const next = row.parentElement.querySelector(`[aria-rowindex="${index}"]`);
  const target = (event.target instanceof HTMLButtonElement && next?.querySelector("button")) || next?.querySelector("a");
  target?.focus();
}

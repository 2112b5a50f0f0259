// Services and their replicas, as the pages of clients, services and circuits show them.

import { number, percent, visible } from "./format.js";
import { table } from "./table.js";
import { NOTABLE_SHARE } from "./traffic.js";
import { html } from "./ui.js";
import { browserPath } from "./urls.js";

/** @typedef {import("./types.js").Client} Client */
/** @typedef {import("./types.js").RecentCalls} RecentCalls */
/** @typedef {import("./types.js").ServiceSummary} ServiceSummary */

/** The pause between two requests about clients. Each one asks all nodes. */
export const FLEET_INTERVAL_MS = 5_000;

/** What the figures of `RecentCalls` cover. */
export const RECENT = "The figures cover this minute and the one before. Unsuccessful means failed or rejected.";

/** From this share of unsuccessful calls on, it is red. */
const SEVERE_SHARE = 0.2;

/**
 * The columns for recent calls.
 * @type {import("./table.js").Column<{ recent?: RecentCalls }>[]}
 */
export const CALL_COLUMNS = [
  ["Unsuccessful", ({ recent }) => (allCalls(recent) > 0 ? html`<${Share} share=${unsuccessfulShare(recent)} />` : null)],
  ["Calls", ({ recent }) => number(recent?.calls ?? 0)],
  ["Failed", ({ recent }) => number(recent?.failures ?? 0)],
  ["Rejected", ({ recent }) => number(recent?.rejected ?? 0)],
];

/** The made and the rejected calls. @param {RecentCalls} [recent] */
function allCalls(recent) {
  return recent ? recent.calls + recent.rejected : 0;
}

/** The share of all calls that failed or were rejected. @param {RecentCalls} [recent] */
function unsuccessfulShare(recent) {
  return recent ? (recent.failures + recent.rejected) / Math.max(1, allCalls(recent)) : 0;
}

/**
 * Rows by their share of unsuccessful calls, after the suspended ones. Equal ones keep their order.
 * @template {{ recent?: RecentCalls, suspect?: boolean }} T
 * @param {T[]} rows
 */
export function worstFirst(rows) {
  const weight = (/** @type {T} */ { recent, suspect }) => (suspect ? 1 : 0) + unsuccessfulShare(recent);
  return rows.toSorted((a, b) => weight(b) - weight(a));
}

/**
 * A share of unsuccessful calls, in a colour that says how much that is.
 * @param {{ share: number }} props
 */
export function Share({ share }) {
  const weight = share >= SEVERE_SHARE ? "problem" : "caution";
  return html`<span class=${share >= NOTABLE_SHARE ? `portion ${weight}` : ""}>${percent(share)}</span>`;
}

/**
 * A figure that stands out unless its count is 0.
 * @param {number} count
 */
export function marked(count) {
  return count > 0 ? html`<strong class="problem">${number(count)}</strong>` : number(count);
}

/** @param {string} service */
export function serviceText(service) {
  return service === "" ? "(no service name)" : visible(service);
}

/** @param {{ service: string }} row */
export function serviceLink({ service }) {
  return html`<a href=${browserPath(`/service?${new URLSearchParams({ name: service })}`)}><bdi>${serviceText(service)}</bdi></a>`;
}

/** @param {Client} client */
export function hostName({ host, address, pid }) {
  return html`<bdi class="host" title=${address}>${visible(host || address)}${pid && html` <small>pid ${pid}</small>`}</bdi>`;
}

/** @param {{ services: ServiceSummary[] }} props */
export function Services({ services }) {
  return table("Services", [
    ["Service", serviceLink],
    ["Replicas", ({ replicas }) => number(replicas)],
    ["With failures", ({ failing_replicas: count }) => number(count)],
    ...CALL_COLUMNS,
    ["Dropped outcomes", ({ dropped_outcomes: count }) => marked(count)],
  ], worstFirst(services));
}

/**
 * Says what is missing in an answer about clients.
 * @param {{ coverage?: import("./types.js").Coverage, problem?: string }} props
 */
export function Missing({ coverage, problem }) {
  return html`
    ${problem && html`<p class="problem">${problem}</p>`}
    ${coverage?.unreachable_nodes.map((id) => html`<p class="problem">Node ${id} does not answer: its clients are missing.</p>`)}
    ${coverage?.incomplete && html`<p class="problem">The nodes have more clients than they remember: some are missing.</p>`}
  `;
}

// Services and their replicas, as the pages of clients, services and circuits show them.

import { clock, minuteOfDay, number, percent, roughly, visible } from "./format.js";
import { table } from "./table.js";
import { NOTABLE_SHARE } from "./traffic.js";
import { html, unbroken } from "./ui.js";
import { browserPath } from "./urls.js";

/** @typedef {import("./types.js").Client} Client */
/** @typedef {import("./types.js").Header} Header */
/** @typedef {import("./types.js").RecentCalls} RecentCalls */
/** @typedef {import("./types.js").ServiceSummary} ServiceSummary */

/** The pause between two requests about clients. Each one asks all nodes. */
export const FLEET_INTERVAL_MS = 5_000;

const MINUTE_MS = 60_000;

/** From this share of unsuccessful calls on, it is red. */
const SEVERE_SHARE = 0.2;

/**
 * When the `RecentCalls` of a response begin: they cover this minute and the one before.
 * @param {Header} header
 */
function countedFrom({ cluster_time: time }) {
  return (Math.floor(Date.parse(time) / MINUTE_MS) - 1) * MINUTE_MS;
}

/**
 * The columns for the recent calls of a response.
 * @param {Header} header
 * @returns {import("./table.js").Column<{ recent?: RecentCalls }>[]}
 */
export function callColumns(header) {
  return [
    [`Unsuccessful (since ${minuteOfDay(countedFrom(header))})`, ({ recent }) => (allCalls(recent) > 0 ? html`<${Share} share=${unsuccessfulShare(recent)} />` : null)],
    ["Calls", ({ recent }) => number(recent?.calls ?? 0)],
    ["Failed", ({ recent }) => number(recent?.failures ?? 0)],
    ["Rejected", ({ recent }) => number(recent?.rejected ?? 0)],
  ];
}

/**
 * What the `callColumns` of a table cover. It stands above each such table.
 * @param {{ header: Header, change?: { time: number, text: string } }} props `change` names the
 *   last start or end of a trouble. The summary of a circuit has only the calls after it.
 */
export function Period({ header, change }) {
  const from = countedFrom(header);
  const period = `Calls since ${clock(from)} (${roughly(Date.parse(header.cluster_time) - from)})`;
  const earlier = change && change.time > from ? `, also those before ${change.text} at ${clock(change.time)}. The summary above has only newer calls` : "";
  return html`<p class="note period">${unbroken(`${period}${earlier}. Unsuccessful means failed or rejected.`)}</p>`;
}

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
export function clientKey({ service, host, address, pid, sessions }) {
  return JSON.stringify([service, host, address, pid, sessions[0]]);
}

/** @param {Client} client */
export function hostName({ host, address, pid }) {
  return html`<bdi class="host" title=${address}>${visible(host || address)}${pid && html` <small>pid ${pid}</small>`}</bdi>`;
}

/** @param {{ header: Header, services: ServiceSummary[] }} props */
export function Services({ header, services }) {
  return table("Services", [
    ["Service", serviceLink],
    ["Replicas", ({ replicas }) => number(replicas)],
    ["With failures", ({ failing_replicas: count }) => number(count)],
    ...callColumns(header),
    ["Dropped outcomes", ({ dropped_outcomes: count }) => marked(count)],
  ], worstFirst(services), ({ service }) => service);
}

/**
 * Whether an answer has all clients. Only then does an empty one say that there are none.
 * @param {import("./types.js").Coverage} coverage
 */
export function isComplete({ unreachable_nodes: unreachable, incomplete }) {
  return unreachable.length === 0 && !incomplete;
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

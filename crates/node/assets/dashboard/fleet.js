// Services and their replicas, as the pages of clients, services and circuits show them.

import { number, percent, visible } from "./format.js";
import { table } from "./table.js";
import { html } from "./ui.js";
import { browserPath } from "./urls.js";

/** @typedef {import("./types.js").Client} Client */
/** @typedef {import("./types.js").RecentCalls} RecentCalls */
/** @typedef {import("./types.js").ServiceSummary} ServiceSummary */

/** The pause between two requests about clients. Each one asks all nodes. */
export const FLEET_INTERVAL_MS = 5_000;

/** What the figures of `RecentCalls` cover. */
export const RECENT = "Calls are those of this minute and the one before.";

/**
 * The columns for recent calls.
 * @type {import("./table.js").Column<{ recent?: RecentCalls }>[]}
 */
export const CALL_COLUMNS = [
  ["Calls", ({ recent }) => number(recent?.calls ?? 0)],
  ["Failed", ({ recent }) => (recent?.calls ? marked(recent.failures, percent(recent.failures / recent.calls)) : null)],
  ["Rejected", ({ recent }) => marked(recent?.rejected ?? 0)],
];

/**
 * A figure that stands out unless its count is 0.
 * @param {number} count
 * @param {string} [text]
 */
export function marked(count, text = number(count)) {
  return count > 0 ? html`<strong class="problem">${text}</strong>` : text;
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
export function hostName({ host, address }) {
  return html`<bdi class="host" title=${address}>${visible(host || address)}</bdi>`;
}

/** @param {{ services: ServiceSummary[] }} props */
export function Services({ services }) {
  return table("Services", [
    ["Service", serviceLink],
    ["Replicas", ({ replicas }) => number(replicas)],
    ["With failures", ({ failing_replicas: count }) => marked(count)],
    ...CALL_COLUMNS,
    ["Dropped outcomes", ({ dropped_outcomes: count }) => marked(count)],
  ], services);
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

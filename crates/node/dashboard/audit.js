// Changes of access rights, of the cluster and of circuits, with those who made them.

import { request } from "./api.js";
import { Name } from "./dialog.js";
import { InDoubt } from "./doubt.js";
import { ago, clock, visible } from "./format.js";
import { useParameter, useSwitch } from "./parameters.js";
import { eventChangeText } from "./policy.js";
import { useRead } from "./poll.js";
import { rightsText } from "./scopes.js";
import { happened } from "./state.js";
import { html, useContext } from "./ui.js";

/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */

/**
 * @typedef Changes
 * @property {CircuitEvent[]} events The newest first.
 * @property {number} count The number of events that were asked for.
 * @property {number} readAt By the clock of this machine.
 * @property {boolean} hasOlder
 * @property {boolean} hasGaps
 */

const SINCE_MS = 14 * 24 * 3_600_000;
const PAGE = 50;
const INTERVAL_MS = 2_000;
/** How much later than its time an event can appear in the history. */
const OVERLAP_MS = 120_000;

/** @param {{ version: number }} props `version` changes when something was changed on this page. */
export function Audit({ version }) {
  const [clusterOnly, setClusterOnly] = useSwitch("cluster_only");
  const [rows, setRows] = useParameter("changes", (value) => /^[1-9]\d{0,4}$/.test(value));
  const count = Number(rows || PAGE);
  const read = (/** @type {Changes | undefined} */ last) => (last?.count === count ? extended(last, clusterOnly) : newest(count, clusterOnly, SINCE_MS));
  const { data: changes, problem } = useRead(`audit ${clusterOnly}`, read, INTERVAL_MS, `${version} ${count}`);
  const isOutdated = useContext(InDoubt) !== undefined || problem !== undefined;
  return html`
    <section class="audit">
      <div class="title">
        <h2>Audit</h2>
        <button type="button" onClick=${() => setClusterOnly(!clusterOnly)}>${clusterOnly ? "Show circuits" : "Hide circuits"}</button>
      </div>
      ${isOutdated && html`<p class="problem">${changes ? "Newer changes are not known." : "Not known."} ${problem}</p>`}
      ${!changes && !isOutdated && html`<p class="note">Loading...</p>`}
      ${changes?.events.length === 0 && html`<p class="note">No changes in the last 14 days.</p>`}
      <ol class="events">${changes?.events.map((event) => html`<${Row} key=${event.revision} event=${event} />`)}</ol>
      ${changes?.hasOlder && html`<button type="button" onClick=${() => setRows(String(count + PAGE))}>Show older</button>`}
      ${changes?.hasGaps && html`<p class="note">The history of these 14 days is incomplete: changes may be missing.</p>`}
    </section>
  `;
}

/** @param {{ event: CircuitEvent }} props */
function Row({ event }) {
  const { time, actor, origin, reason, type } = event;
  const details = [eventChangeText(event), reason && type !== "cluster_changed" && `Reason: ${reason}`];
  return html`
    <li>
      <time datetime=${time} title=${ago(Date.now() - Date.parse(time))}>${clock(time)}</time>
      <span>${changed(event)}${actor && html` by <bdi>${visible(actor)}</bdi>`}${origin && html` <small>from <bdi>${visible(origin)}</bdi></small>`}</span>
      <span class="reason">${details.map((text) => text && html`<bdi class="remark">${text}</bdi>`)}</span>
    </li>
  `;
}

/**
 * The newest changes in the history.
 * @param {number} count
 * @param {boolean} clusterOnly
 * @param {number} sinceMs
 * @returns {Promise<Changes>}
 */
async function newest(count, clusterOnly, sinceMs) {
  const readAt = Date.now();
  /** @type {CircuitEvent[]} */
  const events = [];
  const query = new URLSearchParams({ since_ms: String(sinceMs), cluster_only: String(clusterOnly) });
  for (;;) {
    query.set("max_events", String(Math.min(count - events.length, 10_000)));
    const page = await request("GET", `/v1/audit?${query}`);
    events.push(...page.events.reverse());
    const hasOlder = page.next_before_revision > 0;
    if (!hasOlder || events.length >= count) return { events, count, readAt, hasOlder, hasGaps: page.gaps.length > 0 };
    query.set("before_revision", String(page.next_before_revision));
  }
}

/**
 * Adds the changes since the last reading. A search of all 14 days costs too much to repeat it.
 * @param {Changes} last
 * @param {boolean} clusterOnly
 * @returns {Promise<Changes>}
 */
async function extended(last, clusterOnly) {
  const { count } = last;
  const newer = await newest(count, clusterOnly, Math.min(SINCE_MS, Math.max(0, Date.now() - last.readAt) + OVERLAP_MS));
  const oldest = newer.events.at(-1)?.revision ?? Infinity;
  const events = [...newer.events, ...last.events.filter(({ revision }) => revision < oldest)];
  const hasOlder = last.hasOlder || newer.hasOlder || events.length > count;
  return { ...newer, events: events.slice(0, count), hasOlder, hasGaps: last.hasGaps || newer.hasGaps };
}

/** @param {CircuitEvent} event */
function changed(event) {
  const { type, name, token, profile, count, reason } = event;
  if (name) return html`<${Name} name=${name} />: ${happened(event).replace(" by hand", "")}${openUntil(event)}`;
  if (type === "configured") return `All circuits: ${happened(event)}`;
  const rights = token && rightsText(token);
  if (type === "token_created") return html`Token <bdi>${token?.name}</bdi> created: ${rights}`;
  if (type === "token_revoked") return html`Token <bdi>${token?.name}</bdi> revoked`;
  if (type === "profile_changed") return html`Profile <bdi>${visible(profile ?? "")}</bdi> changed`;
  if (type === "cluster_upgraded") return `Feature level raised to ${count}`;
  return type === "cluster_changed" ? visible(reason ?? "") : happened(event);
}

/** @param {CircuitEvent} event */
function openUntil({ type, expires_at: end }) {
  if (type !== "circuit_opened") return "";
  return end ? ` until ${clock(end)}` : " until somebody closes it";
}

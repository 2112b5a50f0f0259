// Changes of access rights, of the cluster and of circuits, with those who made them.

import { request } from "./api.js";
import { Name } from "./dialog.js";
import { ago, clock, visible } from "./format.js";
import { rightsText } from "./rights.js";
import { happened } from "./state.js";
import { html, useEffect, useState } from "./ui.js";

/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {{ events: CircuitEvent[], hasOlder: boolean, hasGaps: boolean }} Changes The newest first. */

const SINCE_MS = 14 * 24 * 3_600_000;
const PAGE = 50;

/** @param {{ version: number }} props `version` changes when something was changed on this page. */
export function Audit({ version }) {
  const [withCircuits, setWithCircuits] = useState(true);
  const [count, setCount] = useState(PAGE);
  const [changes, setChanges] = useState(/** @type {Changes | null} */ (null));
  const [problem, setProblem] = useState("");
  useEffect(() => {
    let isCurrent = true;
    read(count, withCircuits).then(
      (found) => {
        if (!isCurrent) return;
        setChanges(found);
        setProblem("");
      },
      (/** @type {Error} */ error) => isCurrent && setProblem(error.message),
    );
    return () => {
      isCurrent = false;
    };
  }, [version, count, withCircuits]);
  return html`
    <section>
      <div class="title">
        <h2>Audit</h2>
        <button type="button" onClick=${() => setWithCircuits(!withCircuits)}>${withCircuits ? "Hide circuits" : "Show circuits"}</button>
      </div>
      ${problem && html`<p class="note">${problem}</p>`}
      ${changes?.events.length === 0 && html`<p class="note">No changes in the last 14 days.</p>`}
      <ol class="events">
        ${changes?.events.map((event) => html`
          <li key=${event.revision}>
            <time datetime=${event.time} title=${ago(Date.now() - Date.parse(event.time))}>${clock(event.time)}</time>
            <span>${changed(event)}${event.actor && html` by <bdi>${visible(event.actor)}</bdi>`}</span>
            <span class="reason">${event.origin && html`from <bdi>${visible(event.origin)}</bdi>`}</span>
          </li>
        `)}
      </ol>
      ${changes?.hasOlder && html`<button type="button" onClick=${() => setCount(count + PAGE)}>Show older</button>`}
      ${changes?.hasGaps && html`<p class="note">The history of these 14 days is incomplete: changes may be missing.</p>`}
    </section>
  `;
}

/**
 * The newest changes in the history.
 * @param {number} count
 * @param {boolean} withCircuits
 * @returns {Promise<Changes>}
 */
async function read(count, withCircuits) {
  /** @type {CircuitEvent[]} */
  const events = [];
  const query = new URLSearchParams({ since_ms: String(SINCE_MS), cluster_only: String(!withCircuits) });
  for (;;) {
    query.set("max_events", String(count - events.length));
    const page = await request("GET", `/v1/audit?${query}`);
    events.push(...page.events.reverse());
    const hasOlder = page.next_before_revision > 0;
    if (!hasOlder || events.length >= count) return { events, hasOlder, hasGaps: page.gaps.length > 0 };
    query.set("before_revision", String(page.next_before_revision));
  }
}

/** @param {CircuitEvent} event */
function changed(event) {
  const { type, name, token, profile, count, reason } = event;
  if (name) return html`<${Name} name=${name} />: ${happened(event).replace(" by hand", "")}`;
  if (type === "configured") return `All circuits: ${happened(event)}`;
  const rights = token && rightsText(token);
  if (type === "token_created") return html`Token <bdi>${token?.name}</bdi> created: ${rights}`;
  if (type === "token_revoked") return html`Token <bdi>${token?.name}</bdi> revoked`;
  if (type === "profile_changed") return html`Profile <bdi>${visible(profile ?? "")}</bdi> changed`;
  if (type === "cluster_upgraded") return `Feature level raised to ${count}`;
  return visible(reason ?? "");
}

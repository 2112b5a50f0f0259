// The page of incidents: those that last, and those that have ended, of all circuits.

import { circuitPage } from "./api.js";
import { Badge, useHealth } from "./badge.js";
import { Name } from "./dialog.js";
import { TimeLink } from "./events.js";
import { ago, clock, number, roughly } from "./format.js";
import { usePolled } from "./poll.js";
import { table } from "./table.js";
import { explained } from "./trouble.js";
import { html, useEffect, useState } from "./ui.js";

/** @typedef {import("./types.js").CircuitIncident} CircuitIncident */

const HOUR_MS = 3_600_000;
const INTERVAL_MS = 5_000;
/** The number of incidents of each kind that the page shows at first, and after "Show more". */
const [FIRST, MOST] = [50, 1_000];
/** The number of gaps that the page names. */
const GAPS = 3;

/** @type {[number, string][]} */
const PERIODS = [[HOUR_MS, "hour"], [24 * HOUR_MS, "day"], [7 * 24 * HOUR_MS, "7 days"], [14 * 24 * HOUR_MS, "14 days"]];

/** @param {{ live: import("./live.js").Live, now: number }} props `now` is cluster time. */
export function IncidentsPage({ live, now }) {
  useEffect(() => live.show(null), []);
  const [sinceMs, setSinceMs] = useState(PERIODS[1][0]);
  const [limit, setLimit] = useState(FIRST);
  /** @type {{ data?: import("./types.js").IncidentList, problem?: string }} */
  const { data: list, problem } = usePolled(() => `/v1/incidents?since_ms=${sinceMs}&limit=${limit}`, INTERVAL_MS);
  const incidents = list?.incidents ?? [];
  const healthOf = useHealth(incidents.map(({ name }) => name));
  const ongoing = incidents.filter(({ incident }) => !incident.ended_at);
  const ended = incidents.filter(({ incident }) => incident.ended_at);

  /** @type {import("./table.js").Column<CircuitIncident>[]} */
  const columns = [
    ["Circuit", ({ name }) => html`<a href=${circuitPage(name)}><${Name} name=${name} /></a>`],
    ["Now", ({ name }) => healthOf(name)?.condition && html`<${Badge} condition=${healthOf(name)?.condition} />`],
    ["Ended", ({ incident: { ended_at: end } }) => end && html`<time datetime=${end} title=${clock(end)}>${ago(now - Date.parse(end))}</time>`],
    ["Start", ({ name, incident }) => html`<${TimeLink} name=${name} time=${incident.started_at} />`],
    ["Duration", ({ incident: { started_at: start, ended_at: end } }) => html`<time>${roughly((end ? Date.parse(end) : now) - Date.parse(start))}</time>`],
    ["Why", ({ incident }) => explained(incident), "text"],
    ["Failed", ({ incident }) => number(incident.failures)],
    ["Rejected", ({ incident }) => number(incident.rejected)],
  ];
  const more = limit === FIRST ? html`<button class="link" onClick=${() => setLimit(MOST)}>Show more</button>` : html`<code>brama incidents</code> lists more.`;
  return html`
    <main class="incidents">
      <h1>Incidents</h1>
      ${problem && html`<p class="problem">${problem}</p>`}
      ${!list && !problem && html`<p class="note">Loading...</p>`}
      ${list && html`
        <section>
          <h2>Ongoing</h2>
          ${ongoing.length === 0 ? html`<p class="note">No circuit has an incident now.</p>` : table("Ongoing incidents", columns.filter(([name]) => name !== "Ended"), ongoing)}
          ${list.ongoing > ongoing.length && html`<p class="note">These are the newest ${number(ongoing.length)} of ${number(list.ongoing)}. ${more}</p>`}
        </section>
      `}
      <section>
        <div class="title">
          <h2>Ended</h2>
          <label>
            Last <select onChange=${(/** @type {Event} */ { target }) => setSinceMs(Number(/** @type {HTMLSelectElement} */ (target).value))}>
              ${PERIODS.map(([ms, text]) => html`<option value=${ms} selected=${ms === sinceMs}>${text}</option>`)}
            </select>
          </label>
        </div>
        ${list && html`<${Gaps} gaps=${list.gaps} />`}
        ${list && ended.length === 0 && html`<p class="note">${list.gaps.length > 0 ? "No incident is recorded for the rest of this time." : "No incident has ended in this time."}</p>`}
        ${ended.length > 0 && table("Ended incidents", columns, ended)}
        ${list && list.next_before_revision > 0 && html`<p class="note">There can be older ones. ${more}</p>`}
      </section>
    </main>
  `;
}

/** @param {{ gaps: import("./types.js").HistoryGap[] }} props */
function Gaps({ gaps }) {
  if (gaps.length === 0) return null;
  const times = gaps.slice(-GAPS).map(({ from, to }) => `from ${clock(from)} to ${clock(to)}`);
  const earlier = gaps.length > GAPS ? `, and of ${number(gaps.length - GAPS)} earlier times` : "";
  return html`<p class="banner warning">Incidents may be missing: no node has the history ${times.join(", ")}${earlier}.</p>`;
}

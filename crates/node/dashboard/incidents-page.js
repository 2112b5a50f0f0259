// The page of incidents: those that last, and those that have ended, of all circuits.

import { circuitPage, request } from "./api.js";
import { PERIODS } from "./axes.js";
import { Badge, useHealth } from "./badge.js";
import { Name } from "./dialog.js";
import { InDoubt } from "./doubt.js";
import { TimeLink } from "./events.js";
import { ago, clock, number, roughly } from "./format.js";
import { RangeChoice } from "./history.js";
import { useRange, useSwitch } from "./parameters.js";
import { useRead } from "./poll.js";
import { table } from "./table.js";
import { explained } from "./trouble.js";
import { html, useContext, useEffect } from "./ui.js";

/** @typedef {import("./types.js").CircuitIncident} CircuitIncident */

const INTERVAL_MS = 5_000;
/** The number of incidents of each kind that the page shows at first, and after "Show more". */
const [FIRST, MOST] = [50, 1_000];
/** The number of gaps that the page names. */
const GAPS = 3;

/** @param {{ live: import("./live.js").Live, now: number }} props `now` is cluster time. */
export function IncidentsPage({ live, now }) {
  useEffect(() => live.show(null), []);
  const [chosen, setRange] = useRange(PERIODS);
  const range = chosen || PERIODS[1][0];
  const [showsAll, setShowsAll] = useSwitch("all");
  const read = () => request("GET", `/v1/incidents?since_ms=${range}&limit=${showsAll ? MOST : FIRST}`);
  /** @type {{ data?: import("./types.js").IncidentList, problem?: string }} */
  const { data: list, problem } = useRead(range, read, INTERVAL_MS, showsAll);
  const isOutdated = useContext(InDoubt) !== undefined || problem !== undefined;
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
  const idOf = (/** @type {CircuitIncident} */ { incident }) => incident.id;
  const none = isOutdated ? "It is not known whether a circuit has an incident now." : "No circuit has an incident now.";
  const more = !showsAll ? html`<button class="link" onClick=${() => setShowsAll(true)}>Show more</button>` : html`<code>brama incidents</code> lists more.`;
  return html`
    <main class="incidents">
      <h1>Incidents</h1>
      ${problem && html`<p class="problem">${list ? "Newer incidents are not known." : "The incidents are not known."} ${problem}</p>`}
      ${!list && !problem && html`<p class="note">Loading...</p>`}
      ${list && html`
        <section>
          <h2>${isOutdated ? "Ongoing, as last known" : "Ongoing"}</h2>
          ${ongoing.length === 0 ? html`<p class="note">${none}</p>` : table("Ongoing incidents", columns.filter(([name]) => name !== "Ended"), ongoing, idOf)}
          ${list.ongoing > ongoing.length && html`<p class="note">These are the newest ${number(ongoing.length)} of ${number(list.ongoing)}. ${more}</p>`}
        </section>
      `}
      <section>
        <div class="title">
          <h2>Ended</h2>
          <${RangeChoice} label="Last" ranges=${PERIODS} range=${range} choose=${setRange} />
        </div>
        ${list && html`<${Gaps} gaps=${list.gaps} />`}
        ${list && ended.length === 0 && html`<p class="note">${list.gaps.length > 0 || isOutdated ? "No incident is recorded for the rest of this time." : "No incident has ended in this time."}</p>`}
        ${ended.length > 0 && table("Ended incidents", columns, ended, idOf)}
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

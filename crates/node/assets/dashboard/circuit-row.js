// A row of the list of circuits.

import { circuitPage } from "./api.js";
import { Badge } from "./badge.js";
import { conditionOf, recentIncident, shownFigures } from "./condition.js";
import { Name } from "./dialog.js";
import { Share } from "./fleet.js";
import { ago, clock, counted, percent, rate, roughly } from "./format.js";
import { ActionButton } from "./rights.js";
import { Sparkline } from "./sparkline.js";
import { admits, failures, incidentCause, next, sheddingOf } from "./state.js";
import { figuresOf } from "./traffic.js";
import { useStart } from "./trouble.js";
import { html, useMemo } from "./ui.js";

/** @typedef {import("./traffic.js").Figures} Figures */
/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").Circuit} Circuit */

/** The classes of the cells, with the names of their columns. */
export const COLUMNS = Object.entries({
  state: "State",
  name: "Circuit",
  reason: "Reason",
  since: "Since",
  calls: "Calls/s",
  share: "Unsuccessful",
  spark: "Last 5 minutes",
  action: "Action",
});

/**
 * @param {{ circuit: Circuit, traffic?: Traffic, isKnown: boolean, index: number, now: number }} props
 *   Without `traffic`, `isKnown` says that the circuit has none.
 */
export function Row({ circuit, traffic, isKnown, index, now }) {
  const { name } = circuit;
  const [kind, label] = actionFor(circuit);
  const { shedding, limit } = sheddingOf(circuit, traffic);
  const condition = conditionOf(circuit, traffic, now);
  const failing = condition === "failing";
  const figures = shownFigures(circuit, traffic, now);
  const { start, reason, hasEnded } = trouble(circuit, failing, useStart(circuit, failing ? traffic : undefined), now);
  const recent = traffic?.recent;
  const sparkline = useMemo(() => recent && html`<${Sparkline} calls=${recent} />`, [recent?.to]);
  return html`
    <div role="row" aria-rowindex=${index + 2} class="row" style=${{ top: `calc(var(--row) * ${index})` }}>
      <span role="cell" class="state">
        <${Badge} condition=${condition} /> <small>${next(circuit, now) || (shedding && admits(shedding, limit)) || note(circuit, failing ? figures : undefined, traffic) || (hasEnded && "incident ended")}</small>
      </span>
      <span role="cell" class="name"><a href=${circuitPage(name)}><${Name} name=${name} /></a></span>
      <span role="cell" class="reason" title=${reason}><bdi>${reason}</bdi></span>
      <span role="cell" class="since">
        ${start && html`${start.isEarlier && "> "}${ago(now - start.time)} ${!start.isEarlier && html`<small>${clock(start.time)}</small>`}`}
      </span>
      <span role="cell" class="calls">${isKnown && html`<span>${rate(traffic ? figuresOf(traffic).perSecond : 0)}</span>`}</span>
      <span role="cell" class="share">
        ${figures && html`<${Share} share=${figures.unsuccessful} /> <small class=${figures.rejected > 0 ? "wide" : ""}>${parts(figures)}</small>`}
      </span>
      <span role="cell" class="spark">${sparkline}</span>
      <span role="cell" class="action">
        <${ActionButton} aria-label=${`${label} ${name.identifier}`} action=${{ kind, circuit }}>${label}<//>
      </span>
    </div>
  `;
}

/**
 * What the share of unsuccessful calls does not say.
 * @param {Figures} figures
 */
function parts({ rejected, slow }) {
  if (rejected > 0) return `${percent(rejected)} rejected`;
  return slow > 0 ? `${percent(slow)} slow` : "";
}

/**
 * Since when something is wrong and why, or else when the last incident ended. Most circuits have neither.
 * @param {Circuit} circuit
 * @param {boolean} failing
 * @param {import("./traffic.js").Start | undefined} start Of the incident or of the failures.
 * @param {number} now
 * @returns {{ start?: import("./traffic.js").Start, reason?: string, hasEnded?: boolean }}
 */
function trouble(circuit, failing, start, now) {
  const { state, mode, incident, last_reason: lastReason, changed_at: changedAt } = circuit;
  const at = (/** @type {string | undefined} */ time) => (time ? { time: Date.parse(time), isEarlier: false } : undefined);
  if (incident) return { start, reason: mode?.reason ?? incident.reason ?? lastReason };
  if (mode) return { start: at(mode.set_at), reason: mode.reason };
  // Below feature level 7, the cluster has no incidents.
  if (state !== "closed") return { start: at(changedAt), reason: lastReason };
  if (failing) return { start, reason: lastReason };
  const ended = recentIncident(circuit, now);
  if (!ended) return {};
  const reason = `Incident of ${roughly(ended.lastedMs)}: ${ended.incident.reason ?? incidentCause(ended.incident)}`;
  return { start: at(ended.incident.ended_at), reason, hasEnded: true };
}

/**
 * What there is to say about a closed circuit.
 * @param {Circuit} circuit
 * @param {Figures | undefined} failing The figures, if the circuit is failing.
 * @param {Traffic} [traffic]
 */
function note(circuit, failing, traffic) {
  if (traffic?.stopped_clients) return `${counted(traffic.stopped_clients, "host")} suspended`;
  if (circuit.failure_count > 0 && !traffic?.failures) return `${failures(circuit)} failed in a row`;
  if (!failing) return "";
  if (failing.slow > failing.unsuccessful) return "calls are slow";
  return failing.failed > 0 ? "calls fail" : "calls were rejected";
}

/**
 * The most likely action, with its label.
 * @param {Circuit} circuit
 * @returns {["release" | "open" | "close", string]}
 */
function actionFor({ state, mode }) {
  if (mode) return ["release", "End the mode..."];
  return state === "closed" ? ["open", "Stop all calls..."] : ["close", "Allow calls..."];
}

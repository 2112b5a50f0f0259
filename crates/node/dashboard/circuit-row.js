// A row of the list of circuits.

import { circuitPage } from "./api.js";
import { Badge } from "./badge.js";
import { ShortenedName, nameText } from "./dialog.js";
import { InDoubt, lastKnown } from "./doubt.js";
import { Share } from "./fleet.js";
import { ago, clock, counted, percent, rate, roughly } from "./format.js";
import { ActionButton } from "./rights.js";
import { Sparkline } from "./sparkline.js";
import { detail, failures, incidentCause, recentIncident, unrecovered } from "./state.js";
import { shownFigures, shownRates } from "./traffic.js";
import { causeOf, useStart } from "./trouble.js";
import { html, useContext, useMemo } from "./ui.js";

/** @typedef {import("./traffic.js").Figures} Figures */
/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").Circuit} Circuit */

/** The classes of the cells, with the names of their columns. */
export const COLUMNS = Object.entries({
  state: "Condition",
  name: "Circuit",
  reason: "Reason",
  since: "Since",
  calls: "Calls/s",
  share: "Unsuccessful",
  spark: "Last 5 minutes",
  action: "Action",
});

/**
 * @param {{ circuit: Circuit, traffic?: Traffic, isKnown: boolean, hasStall: boolean,
 *   index: number, now: number }} props Without `traffic`, `isKnown` says that the circuit has none.
 *   `hasStall`: the figures cover a stall of the cluster.
 */
export function Row({ circuit, traffic, isKnown, hasStall, index, now }) {
  const { name, condition } = circuit;
  const [kind, label] = actionFor(circuit) ?? [];
  const failing = condition === "failing";
  const doubt = useContext(InDoubt);
  const figures = doubt ? undefined : shownFigures(circuit, traffic, now);
  const { start, reason, hasEnded } = trouble(circuit, causeOf(circuit, traffic), useStart(circuit), now);
  const state = detail(circuit, now) || (failing && note(circuit, figures, traffic)) || (hasEnded && "incident ended");
  const { made, rejected } = shownRates(traffic, figures);
  const lacksRate = traffic ? traffic.lacksRates : hasStall;
  const recent = traffic?.recent;
  const sparkline = useMemo(() => recent && html`<${Sparkline} calls=${recent} />`, [recent?.to]);
  return html`
    <div role="row" aria-rowindex=${index + 2} class="row" style=${{ top: `calc(var(--row) * ${index})` }}>
      <span role="cell" class="state">
        <${Badge} condition=${condition} isIncomplete=${circuit.condition_incomplete} isBare /> <small>${doubt ? lastKnown(condition, doubt) : state}</small>
      </span>
      <span role="cell" class="name"><a href=${circuitPage(name)} title=${nameText(name)} aria-label=${nameText(name)}><${ShortenedName} name=${name} /></a></span>
      <span role="cell" class="reason" title=${reason}><bdi>${reason}</bdi></span>
      <span role="cell" class="since">
        ${start && html`${start.isEarlier && "> "}${ago(now - start.time)} ${!start.isEarlier && html`<small>${clock(start.time)}</small>`}`}
      </span>
      <span role="cell" class="calls">
        ${doubt ? html`<small>not known</small>` : isKnown && (lacksRate ? html`<small>not known: stall</small>` : html`<span>${rate(made)}</span> <small>${rejected > 0 && `${rate(rejected)} rejected`}</small>`)}
      </span>
      <span role="cell" class="share">
        ${figures && html`<${Share} share=${figures.unsuccessful} /> <small>${figures.slow > 0 && `${percent(figures.slow)} slow`}</small>`}
      </span>
      <span role="cell" class="spark">${sparkline}</span>
      <span role="cell" class="action" onClickCapture=${focusName}>
        ${kind && html`<${ActionButton} aria-label=${`${label} ${name.identifier}`} action=${{ kind, circuit }}>${label}<//>`}
      </span>
    </div>
  `;
}

/**
 * A dialog gives the focus back, but its button is gone if the circuit has become healthy.
 * @param {MouseEvent} event
 */
function focusName({ target }) {
  if (target instanceof HTMLButtonElement) target.closest(".row")?.querySelector("a")?.focus();
}

/**
 * Since when something is wrong and why, or else when the last incident ended. Most circuits have neither.
 * @param {Circuit} circuit
 * @param {string | undefined} cause
 * @param {import("./trouble.js").Start | undefined} start Of the incident or of the failures.
 * @param {number} now
 * @returns {{ start?: import("./trouble.js").Start, reason?: string, hasEnded?: boolean }}
 */
function trouble(circuit, cause, start, now) {
  const { state, mode, incident, last_reason: lastReason, changed_at: changedAt } = circuit;
  const at = (/** @type {string | undefined} */ time) => (time ? { time: Date.parse(time), isEarlier: false } : undefined);
  if (incident) return { start, reason: mode?.reason ?? cause };
  if (mode) return { start: at(mode.set_at), reason: mode.reason };
  // Below feature level 7, the cluster has no incidents.
  if (state !== "closed") return { start: at(changedAt), reason: lastReason };
  if (circuit.condition === "failing") return { start, reason: cause };
  const ended = recentIncident(circuit, now);
  if (!ended) return {};
  const reason = `Incident of ${[roughly(ended.lastedMs), unrecovered(ended.incident)].filter(Boolean).join(", ")}: ${ended.incident.reason ?? incidentCause(ended.incident)}`;
  return { start: at(ended.incident.ended_at), reason, hasEnded: true };
}

/**
 * What is wrong with a failing circuit.
 * @param {Circuit} circuit
 * @param {Figures} [figures]
 * @param {Traffic} [traffic]
 */
function note(circuit, figures, traffic) {
  if (traffic?.stopped_clients) return `${counted(traffic.stopped_clients, "host")} suspended`;
  if (circuit.failure_count > 0 && !traffic?.failures) return `${failures(circuit)} failed in a row`;
  if (traffic?.wrong_requests && 2 * traffic.wrong_requests > traffic.failures) return "closed, client errors";
  return figures && figures.slow > figures.unsuccessful ? "closed, calls are slow" : "closed, calls fail";
}

/**
 * The most likely action, with its label. A healthy circuit needs none.
 * @param {Circuit} circuit
 * @returns {["release" | "open" | "close", string] | undefined}
 */
function actionFor({ condition }) {
  if (condition === "healthy") return undefined;
  if (condition === "forced") return ["release", "End the mode..."];
  return condition === "down" ? ["close", "Allow calls..."] : ["open", "Stop all calls..."];
}

// A row of the list of circuits.

import { circuitPage } from "./api.js";
import { Badge, Name } from "./dialog.js";
import { ago, clock, counted, percent, rate } from "./format.js";
import { ActionButton } from "./rights.js";
import { Sparkline } from "./sparkline.js";
import { admits, failures, next, sheddingOf } from "./state.js";
import { failingSince, isFailing, stillFails } from "./traffic.js";
import { html, useMemo } from "./ui.js";

/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").Circuit} Circuit */

/** The classes of the cells, with the names of their columns. */
export const COLUMNS = Object.entries({
  state: "State",
  name: "Circuit",
  reason: "Reason",
  since: "Since",
  calls: "Calls/s",
  share: "Failed",
  spark: "Last 5 minutes",
  action: "Action",
});

/**
 * @param {{ circuit: Circuit, traffic?: Traffic, isKnown: boolean, index: number, now: number }} props
 *   Without `traffic`, `isKnown` says that the circuit has none.
 */
export function Row({ circuit, traffic, isKnown, index, now }) {
  const { name, state } = circuit;
  const [kind, label] = actionFor(circuit);
  const shedding = sheddingOf(circuit, traffic);
  const failing = (shedding !== undefined && !circuit.mode) || stillFails(circuit, traffic, now);
  const { start, reason } = trouble(circuit, failing ? traffic : undefined);
  const recent = traffic?.recent;
  const sparkline = useMemo(() => recent && html`<${Sparkline} calls=${recent} />`, [recent?.to]);
  return html`
    <div role="row" aria-rowindex=${index + 2} class="row" style=${{ top: `calc(var(--row) * ${index})` }}>
      <span role="cell" class="state"><${Badge} state=${state} isFailing=${failing} /> <small>${next(circuit, now) || (shedding && admits(shedding)) || note(circuit, failing, traffic)}</small></span>
      <span role="cell" class="name"><a href=${circuitPage(name)}><${Name} name=${name} /></a></span>
      <span role="cell" class="reason" title=${reason}><bdi>${reason}</bdi></span>
      <span role="cell" class="since">
        ${start && html`${start.isEarlier && "> "}${ago(now - start.time)} ${!start.isEarlier && html`<small>${clock(start.time)}</small>`}`}
      </span>
      <span role="cell" class="calls">
        ${isKnown && html`<span>${rate(traffic?.calls_per_second ?? 0)}</span>`}
        ${traffic && traffic.rejected_per_second > 0 && html` <small>${rate(traffic.rejected_per_second)}/s rejected</small>`}
      </span>
      <span role="cell" class="share">
        ${traffic && traffic.calls > 0 && html`<span class=${traffic.failures > 0 ? "problem" : ""}>${percent(traffic.failed_share)}</span>`}
        ${traffic && traffic.slow_share > 0 && html` <small>${percent(traffic.slow_share)} slow</small>`}
      </span>
      <span role="cell" class="spark">${sparkline}</span>
      <span role="cell" class="action">
        <${ActionButton} aria-label=${`${label} ${name.identifier}`} action=${{ kind, circuit }}>${label}<//>
      </span>
    </div>
  `;
}

/**
 * Since when something is wrong, and why. A healthy circuit has neither.
 * @param {Circuit} circuit
 * @param {Traffic} [traffic] Only if the circuit is failing.
 * @returns {{ start?: import("./traffic.js").Start, reason?: string }}
 */
function trouble({ state, mode, incident, last_reason: lastReason, changed_at: changedAt }, traffic) {
  const at = (/** @type {string | undefined} */ time) => (time ? { time: Date.parse(time), isEarlier: false } : undefined);
  if (incident) return { start: at(incident.started_at), reason: mode?.reason ?? incident.reason ?? lastReason };
  if (mode) return { start: at(mode.set_at), reason: mode.reason };
  // Below feature level 7, the cluster has no incidents.
  if (state !== "closed") return { start: at(changedAt), reason: lastReason };
  if (!traffic) return {};
  return { start: traffic.recent && failingSince(traffic.recent, traffic), reason: lastReason };
}

/**
 * What there is to say about a closed circuit.
 * @param {Circuit} circuit
 * @param {boolean} failing
 * @param {Traffic} [traffic]
 */
function note(circuit, failing, traffic) {
  if (traffic?.stopped_clients) return `${counted(traffic.stopped_clients, "host")} stopped`;
  if (circuit.failure_count > 0 && !traffic?.failures) return `${failures(circuit)} failed in a row`;
  if (!traffic || !isFailing(traffic)) return "";
  if (!failing) return "has just closed";
  if (traffic.failures > 0) return "calls fail";
  return traffic.slow_share > 0 ? "calls are slow" : "calls were rejected";
}

/**
 * The most likely action, with its label.
 * @param {Circuit} circuit
 * @returns {["release" | "open" | "close", string]}
 */
function actionFor({ state, mode }) {
  if (mode) return ["release", "End the mode..."];
  return state === "closed" ? ["open", "Open..."] : ["close", "Close..."];
}

// What is wrong with a circuit: since when, why, and for which replicas.

import { circuitPath, hasPath, request, sleep } from "./api.js";
import { InDoubt } from "./doubt.js";
import { TimeLink } from "./events.js";
import { Missing, Period, Services, callColumns, clientKey, hostName, isComplete, serviceLink, worstFirst } from "./fleet.js";
import { ago, clock, counted, number, percent, rate, roughly } from "./format.js";
import { keyOf } from "./model.js";
import { useRead } from "./poll.js";
import { incidentCause, recentIncident, ruleFigures, unrecovered } from "./state.js";
import { table } from "./table.js";
import { changedAt, hasStall, shownFigures, shownRates } from "./traffic.js";
import { html, unbroken, useContext, useEffect, useState } from "./ui.js";

/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {import("./types.js").CallerList} CallerList */
/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").Incident} Incident */
/** @typedef {import("./types.js").TrafficList} TrafficList */

/** @typedef {{ time: number, isEarlier: boolean }} Start `isEarlier`: it began at `time` or before. */

const START_INTERVAL_MS = 10_000;
const DAY_MS = 86_400_000;
/** A row that scrolls by in this time reads no history. */
const SETTLE_MS = 500;
/** The number of hosts that the summary names. */
const NAMED_HOSTS = 5;
const COMPARED = "The time before the limit includes healthy seconds. It does not show what the overload would have left without a limit.";

/**
 * When the incident of a circuit began, or else its current failures.
 * @param {Circuit} circuit
 * @returns {Start | undefined}
 */
export function useStart({ name, incident, condition, generation }) {
  const isFailing = condition === "failing" && !incident && hasPath(name);
  const settled = useSettled();
  const read = async (/** @type {Start | undefined} */ last) => {
    if (!last) await settled();
    /** @type {import("./types.js").CircuitHistory} */
    const history = await request("GET", circuitPath(name, "history", { since_ms: DAY_MS, step_ms: DAY_MS, max_events: 1 }));
    return history.failing_since ? { time: Date.parse(history.failing_since), isEarlier: history.failing_earlier ?? false } : undefined;
  };
  /** @type {{ data?: Start }} */
  const { data: start } = useRead(isFailing ? `${keyOf(name)} ${generation}` : "", read, START_INTERVAL_MS);
  return incident ? { time: Date.parse(incident.started_at), isEarlier: false } : start;
}

/** A function that waits a moment, and fails if the component is gone by then. */
function useSettled() {
  const [gone] = useState(() => new AbortController());
  useEffect(() => () => gone.abort(), []);
  return async () => {
    await sleep(SETTLE_MS);
    gone.signal.throwIfAborted();
  };
}

/**
 * Why the calls of a circuit fail or are stopped. The note of an operator is no cause of failures.
 * @param {Circuit} circuit
 * @param {Traffic} [traffic]
 */
export function causeOf({ incident }, traffic) {
  if (!incident && traffic && traffic.slow_share > traffic.failed_share) return "calls are slow";
  return incident?.reason ?? (incident?.rule === "manual" ? undefined : traffic?.last_cause);
}

/**
 * The summary at the top of the page. A healthy circuit has only its traffic, and an incident that
 * has just ended.
 * @param {{ circuit: Circuit, traffic?: Traffic, answer: { data?: TrafficList, problem?: string },
 *   isFailing: boolean, start?: Start, callers?: CallerList, now: number }} props `traffic` is the
 *   entry of `answer`.
 */
export function Trouble({ circuit, traffic, answer, isFailing, start, callers, now }) {
  const { incident } = circuit;
  const doubt = useContext(InDoubt);
  const cause = causeOf(circuit, traffic);
  const hasTrouble = incident !== undefined || isFailing;
  const since = start && `${clock(start.time)}${start.isEarlier ? " or earlier" : ""} (${roughly(now - start.time)})`;
  const ended = !doubt && recentIncident(circuit, now);
  /** @type {[string, unknown][]} */
  const rows = [
    [incident ? "Incident since" : "Failing since", since],
    ["Why", hasTrouble && (incident ? why(incident) : cause && html`<bdi>${cause}</bdi>`)],
    ...aroundLimit(incident),
    ["What is compared", incident?.before_limit && COMPARED],
    ["Failures from", hasTrouble && callers && callers.failing.length > 0 && hosts(callers)],
    ["So far", incident && losses(incident)],
    ["Traffic", doubt ? "Not known" : trafficText(circuit, traffic, answer, now)],
    ["Client errors", !doubt && traffic?.wrong_requests && `${percent(traffic.wrong_requests / traffic.failures)} of the failures. The dependency has answered them`],
    ["Last incident", ended && html`${unbroken(`Ended ${ago(now - ended.endedAt)}, after ${roughly(ended.lastedMs)}. ${losses(ended.incident)}.`)} Cause: ${explained(ended.incident)}`],
  ];
  return html`
    <dl class=${`summary ${incident ? "incident" : ""} ${hasTrouble ? "trouble" : ""}`}>
      ${rows.filter(([, value]) => value).map(([label, value]) => html`<div><dt>${label}</dt><dd>${unbroken(value)}</dd></div>`)}
    </dl>
  `;
}

/** @param {Incident} incident */
function losses({ failures, rejected }) {
  return `${counted(failures, "call")} failed, ${number(rejected)} rejected`;
}

/** The rule and the reason that began an incident. @param {Incident} incident */
function why(incident) {
  const code = incident.code && ` (${incident.code})`;
  return html`${unbroken(incidentCause(incident))}${incident.reason && html`: <bdi>${incident.reason}</bdi>`}${code}`;
}

/**
 * What was measured before a limit and under it, with a label for each.
 * @param {Incident} [incident]
 * @returns {[string, string][]}
 */
function aroundLimit(incident) {
  return Object.entries({ "Before the limit": incident?.before_limit, "Under the limit": incident?.under_limit }).flatMap(([label, measured]) => {
    if (!measured) return [];
    const { successes_per_second: successes, latency_ms: ms, measured_ms: length } = measured;
    const latency = ms === undefined ? "" : `, latency ${number(Number(ms.toPrecision(2)))} ms`;
    return [[label, `${rate(successes)} successes per second${latency} (measured for ${roughly(length)})`]];
  });
}

/** Why an incident began, what its limit did, and an end without a recovery. @param {Incident} incident */
export function explained(incident) {
  const notes = aroundLimit(incident).map((row) => row.join(": "));
  if (incident.before_limit) notes.push(COMPARED);
  if (incident.ended_as) notes.unshift(`It ${unrecovered(incident)}`);
  return html`${why(incident)}${notes.map((note) => html`<small class="remark">${unbroken(note)}</small>`)}`;
}

/** Whether slow calls are the newest trouble of a replica. @param {import("./types.js").Client} client */
const isSlow = ({ last_slow_at: slow = "", last_failure_at: failed = "" }) => slow > failed;

/** @param {CallerList} callers */
function hosts({ failing, total_failing: count, total }) {
  const named = worstFirst(failing).slice(0, NAMED_HOSTS).map((client, i) => html`${i > 0 && ", "}${hostName(client)}${client.suspect && " (suspended)"}${client.gone && " (gone)"}`);
  const more = count > named.length ? ` and ${number(count - named.length)} more` : "";
  if (failing.some(({ gone }) => gone)) return html`${named}${more}; ${counted(total, "replica")} connected`;
  return html`${number(count)} of ${counted(Math.max(total, count), "replica")}: ${named}${more}`;
}

/**
 * @param {Circuit} circuit
 * @param {Traffic | undefined} traffic
 * @param {{ data?: TrafficList, problem?: string }} answer
 * @param {number} now
 */
function trafficText(circuit, traffic, { data: list, problem }, now) {
  // After an error, the last answer says nothing about the last 30 seconds.
  if (problem) return `Not known. ${problem}`;
  if (!list) return "Loading...";
  if (!traffic || traffic.calls_per_second + traffic.rejected_per_second === 0) {
    if (hasStall(list)) return "Not known, because of a stall of the cluster";
    return list.incomplete && !traffic ? "Not known, because the node follows too many other circuits" : "No calls in the last 30 seconds";
  }
  const figures = shownFigures(circuit, traffic, now);
  const { made, rejected: refused } = shownRates(traffic, figures);
  const rates = `${rate(made)} calls${refused > 0 ? ` and ${rate(refused)} rejected ones` : ""} per second`;
  const calls = traffic.lacksRates ? "Rate not known (the cluster has stalled)" : rates;
  if (!figures) return `${calls}. None has failed since ${clock(changedAt(circuit, now) ?? now)}`;
  const { unsuccessful, failed, rejected, slow, since } = figures;
  const outcome = rejected > 0 ? `unsuccessful (${percent(failed)} failed, ${percent(rejected)} rejected)` : "failed";
  return `${calls}, ${percent(unsuccessful)} ${outcome}${slow > 0 ? `, ${percent(slow)} slow` : ""} ${since ? `since ${clock(since)}` : "in the last 30 s"}`;
}

/**
 * The services that call a circuit, and the replicas that report its failures.
 * @param {{ circuit: Circuit, start?: Start, callers?: CallerList, problem?: string }} props
 */
export function Callers({ circuit, start, callers, problem }) {
  const period = callers && html`<${Period} header=${callers.header} change=${lastChange(circuit, start)} />`;
  const now = callers ? Date.parse(callers.header.cluster_time) : 0;
  return html`
    ${callers && callers.failing.length > 0 && html`
      <section>
        <h2>Replicas with failures</h2>
        ${period}
        ${table("Replicas with failures", [
          ["Host", (client) => html`${hostName(client)}${client.suspect && html` <span class="badge failing">Suspended</span>`}${client.gone && " (gone)"}${client.stop && html`<div class="note">${unbroken(`Began ${ago(now - Date.parse(client.stop.since))}: ${ruleFigures(client.stop.rule)}`)}</div>`}`],
          ["Service", serviceLink, "text"],
          ...callColumns(callers.header),
          ["Last failure", ({ last_failure_at: at }) => at && ago(now - Date.parse(at))],
          ["Reason", (client) => (isSlow(client) ? "Calls are slow" : client.last_reason && html`<bdi>${client.last_reason}</bdi>`), "text"],
        ], worstFirst(callers.failing), clientKey)}
        ${callers.total_failing > callers.failing.length && html`<p class="note">These are ${number(callers.failing.length)} of ${number(callers.total_failing)}.</p>`}
        ${callers.failing.some(({ suspect }) => suspect) && html`<p class="note">A suspended replica rejects its calls, because other replicas succeed or too few of them fail. It calls again when its own probe succeeds.</p>`}
      </section>
    `}
    <section>
      <h2>Services that call it</h2>
      <${Missing} coverage=${callers?.coverage} problem=${problem} />
      ${callers?.total === 0 && isComplete(callers.coverage) && html`<p class="note">No connected client uses this circuit.</p>`}
      ${callers && callers.services.length > 0 && html`${period}<${Services} header=${callers.header} services=${callers.services} />`}
      ${!callers && !problem && html`<p class="note">Loading...</p>`}
    </section>
  `;
}

/**
 * The last start or end of a trouble or a mode.
 * @param {Circuit} circuit
 * @param {Start} [start] Of the incident or of the failures.
 */
function lastChange({ incident, last_incident: last, mode }, start) {
  const changes = [
    { time: start && !start.isEarlier ? start.time : NaN, text: incident ? "the incident began" : "the failures began" },
    { time: Date.parse(last?.ended_at ?? ""), text: "the incident ended" },
    { time: Date.parse(mode?.set_at ?? ""), text: "the mode began" },
  ];
  return changes.filter(({ time }) => !Number.isNaN(time)).sort((a, b) => a.time - b.time).at(-1);
}

/**
 * The incidents that have ended.
 * @param {{ name: Circuit["name"], incidents: Incident[] }} props
 */
export function Incidents({ name, incidents }) {
  if (incidents.length === 0) return null;
  return html`
    <section>
      <h2>Earlier incidents</h2>
      ${table("Earlier incidents", [
        ["Start", ({ started_at: at }) => html`<${TimeLink} name=${name} time=${at} />`],
        ["Lasted", ({ started_at: start, ended_at: end }) => end && roughly(Date.parse(end) - Date.parse(start))],
        ["Why", explained, "text"],
        ["Failed", ({ failures }) => number(failures)],
        ["Rejected", ({ rejected }) => number(rejected)],
      ], incidents, ({ id }) => id)}
    </section>
  `;
}

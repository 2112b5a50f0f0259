// The page of one circuit: what is wrong, its chart, what can be done, its callers, policy and events.

import { circuitPath } from "./api.js";
import { Badge } from "./badge.js";
import { NEVER_OPENS } from "./class-rules.js";
import { Name } from "./dialog.js";
import { InDoubt, lastKnownTime } from "./doubt.js";
import { Events } from "./events.js";
import { FLEET_INTERVAL_MS } from "./fleet.js";
import { ago, clock, counted, number, parseTime, visible } from "./format.js";
import { GoToTime, History } from "./history.js";
import { keyOf } from "./model.js";
import { Past } from "./past.js";
import { effectiveValues, originText } from "./policy.js";
import { usePolled } from "./poll.js";
import { ActionButtons } from "./rights.js";
import { maySee, rightsText } from "./scopes.js";
import { STATES, classFigures, failures, meaning, windowFigures } from "./state.js";
import { TRAFFIC_INTERVAL_MS, trafficIn } from "./traffic.js";
import { Callers, Incidents, Trouble, useStart } from "./trouble.js";
import { html, unbroken, useContext, useEffect, useMemo, useState } from "./ui.js";
import { ROOT } from "./urls.js";

/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").Incident} Incident */
/** @typedef {import("./worker.js").Update} Update */

const HOUR_MS = 3_600_000;
const INCIDENTS = { since_ms: 14 * 24 * HOUR_MS, limit: 10 };
/** Incidents come from the history, which costs more to read. */
const INCIDENTS_INTERVAL_MS = 60_000;
/** The number of replicas with failures that the page lists. */
const REPLICAS = 20;

/**
 * @param {{ live: import("./live.js").Live, update: Update | null, now: number, name: CircuitName,
 *   at: string | null, identity: import("./sign-in.js").Identity | null, isDev: boolean }} props
 *   `now` is cluster time. `at` is the time that the URL asks for. `isDev`: the cluster is one of `brama dev`.
 */
export function CircuitPage({ live, update, now, name, at, identity, isDev }) {
  const key = keyOf(name);
  useEffect(() => live.show({ kind: "circuit", name }), [key]);
  const shown = update?.circuit?.key === key ? update.circuit : undefined;
  const time = at ? parseTime(at) : undefined;
  const doubt = useContext(InDoubt);
  const token = identity?.token;
  if (token && !shown?.circuit && !maySee(token, name)) {
    return html`
      <main>
        <h1><${Name} name=${name} /></h1>
        <p class="problem">You have no rights for this circuit. Your token has the role <bdi>${rightsText(token)}</bdi>.</p>
      </main>
    `;
  }
  if (shown && time !== undefined) return html`<${Past} ...${shown} name=${name} at=${time} now=${now} />`;
  const note = at && time === undefined && html`<p class="banner warning">"<bdi>${visible(at)}</bdi>" is not a time such as 2026-12-22T03:12:00Z, so this is the present.</p>`;
  if (shown?.circuit) return html`${note}<${Registered} ...${shown} now=${now} isDev=${isDev} />`;
  const missing = !shown || shown.isLoading || !identity ? "Loading..." : "This circuit is not registered.";
  return html`
    ${note}
    <main>
      <h1><${Name} name=${name} /></h1>
      <p class="note">${doubt ? "Nothing is known about this circuit." : missing}</p>
      ${shown && !doubt && html`<${GoToTime} name=${name} /><${Events} name=${name} events=${shown.events} empty=${noEvents(shown.isLoading)} now=${now} />`}
    </main>
  `;
}

/** @param {boolean} isLoading */
function noEvents(isLoading) {
  return isLoading ? "Loading..." : "The cluster no longer has events of this circuit.";
}

/** @param {{ circuit: Circuit, events: CircuitEvent[], isLoading: boolean, now: number, isDev: boolean }} props */
function Registered({ circuit, events, isLoading, now, isDev }) {
  const { name, generation, condition } = circuit;
  /** @type {{ data?: import("./types.js").TrafficList, problem?: string }} */
  const answer = usePolled(() => circuitPath(name, "traffic", { with_series: true }), TRAFFIC_INTERVAL_MS, generation);
  const traffic = useMemo(() => answer.data && trafficIn(answer.data).at(0), [answer.data]);
  /** @type {{ data?: import("./types.js").CallerList, problem?: string }} */
  const { data: callers, problem } = usePolled(() => circuitPath(name, "callers", { limit: REPLICAS }), FLEET_INTERVAL_MS);
  const incidents = useEndedIncidents(name, events);
  const isFailing = condition === "failing";
  const start = useStart(circuit);
  const doubt = useContext(InDoubt);
  /** @type {["open" | "close" | "reset" | "reset-underneath" | "force" | "release" | "policy" | "remove", string][]} */
  const actions = [
    ["open", circuit.state === "open" ? "Keep calls stopped..." : "Stop all calls..."],
    ["close", "Allow calls..."],
    ["reset", "Allow calls and reset..."],
    ["force", "Force a mode..."],
    ["policy", "Change policy..."],
    ["remove", "Remove circuit..."],
  ];
  if (circuit.mode && circuit.mode.underlying_state !== "closed") actions.unshift(["reset-underneath", "Reset underneath the mode..."]);
  if (circuit.mode) actions.unshift(["release", "End the mode..."]);
  return html`
    <main>
      <div class="title"><h1><${Name} name=${name} /></h1><${Badge} condition=${condition} isIncomplete=${circuit.condition_incomplete} isBare /></div>
      <p class="meaning">${unbroken(doubt ? unknownMeaning(circuit, doubt) : meaning(circuit, now))}</p>
      <${Trouble} circuit=${circuit} traffic=${traffic} answer=${answer} isFailing=${isFailing} start=${start} callers=${callers} now=${now} />
      <${History} circuit=${circuit} events=${events} clients=${callers?.failing} fitMs=${now - (start?.time ?? chartStart(circuit, incidents[0], now))} />
      <${ActionButtons} buttons=${actions.map(([kind, label]) => [{ kind, circuit }, label])} />
      ${isDev && html`<${Report} circuit=${circuit} />`}
      <${Callers} circuit=${circuit} start=${start} callers=${callers} problem=${problem} />
      <${Incidents} name=${name} incidents=${incidents} />
      <div class="columns">
        <${Figures} circuit=${circuit} traffic=${traffic} events=${events} now=${now} />
        <${Policy} circuit=${circuit} />
      </div>
      <${Events} name=${name} events=${events} empty=${noEvents(isLoading)} clients=${callers?.failing} now=${now} />
    </main>
  `;
}

/**
 * @param {Circuit} circuit
 * @param {import("./doubt.js").Doubt} doubt
 */
function unknownMeaning({ condition }, doubt) {
  const time = lastKnownTime(doubt);
  return `Its condition is not known.${time ? ` It was ${condition} at ${time}, and the figures below are of that time.` : ""}`;
}

/**
 * The last incidents that have ended, the newest first.
 * @param {CircuitName} name
 * @param {CircuitEvent[]} events They have an incident sooner than the history.
 */
function useEndedIncidents(name, events) {
  /** @type {{ data?: { incidents: { incident: Incident }[] } }} */
  const { data } = usePolled(() => circuitPath(name, "incidents", INCIDENTS), INCIDENTS_INTERVAL_MS);
  const ended = [...events, ...(data?.incidents ?? [])].flatMap(({ incident }) => (incident?.ended_at ? [incident] : []));
  const distinct = [...new Map(ended.map((incident) => [incident.id, incident])).values()];
  return distinct.sort((a, b) => b.id - a.id).slice(0, INCIDENTS.limit);
}

/**
 * From when on the chart of a healthy circuit is of interest.
 * @param {Circuit} circuit
 * @param {Incident | undefined} last The last incident.
 * @param {number} now
 */
function chartStart({ mode, registered_at: registeredAt }, last, now) {
  if (mode) return Date.parse(mode.set_at);
  if (last?.ended_at && now - Date.parse(last.ended_at) < HOUR_MS) return Date.parse(last.started_at);
  return Math.max(now - HOUR_MS / 2, registeredAt ? Date.parse(registeredAt) : now);
}

/** @param {{ circuit: Circuit, traffic?: import("./traffic.js").Traffic, events: CircuitEvent[], now: number }} props */
function Figures({ circuit, traffic, events, now }) {
  // A node has the traffic only in memory, and only for some minutes.
  const { success_ms: successMs, last_cause: cause = events.find(({ type }) => type === "failure")?.reason } = traffic ?? {};
  const { totals, metadata, mode } = circuit;
  const time = (/** @type {string | undefined} */ at) =>
    at && html`<time datetime=${at} title=${at}>${clock(at)}</time> <span class="figure">(${ago(now - Date.parse(at))})</span>`;
  /** @type {[string, unknown][]} */
  const rows = [
    ["State", circuit.state === "closed" && circuit.condition === "down" ? "Closed, but calls are stopped" : STATES[circuit.state]],
    ["Reason for the mode", mode?.reason && html`<bdi>${mode.reason}</bdi>`],
    ["Mode set by", mode?.actor && html`<bdi>${visible(mode.actor)}</bdi>`],
    ["Failures in a row", failures(circuit)],
    ["Calls in the window", windowFigures(circuit)],
    ["Last error classes", classFigures(circuit.last_classes) || undefined],
    ["Last error code", circuit.last_code && `${circuit.last_code} (${circuit.last_meaning?.replace("_", " ")})`],
    ["Last cause", cause && html`<bdi>${cause}</bdi>`],
    [circuit.state === "closed" ? "Closed since" : "Last change of state", time(circuit.changed_at)],
    ["Openings in a row", circuit.openings_in_a_row || undefined],
    ["Last failure", time(circuit.last_failure_at)],
    ["Last success", time(circuit.last_success_at)],
    ["Latency of successes", successMs === undefined ? undefined : `${number(Number(successMs.toPrecision(2)))} ms`],
    ["Successes in total", totals && number(totals.successes)],
    ["Responses with a 4xx among them", classFigures(circuit.client_errors) || undefined],
    ["Failures in total", totals && number(totals.failures)],
    ["Client errors among them", circuit.wrong_requests ? number(circuit.wrong_requests) : undefined],
    ["Rejections in total", totals && number(totals.rejected)],
    ["Slow calls in total", circuit.slow_calls ? number(circuit.slow_calls) : undefined],
    ["Registered", time(circuit.registered_at)],
    ...Object.entries(metadata).map(([key, value]) => /** @type {[string, unknown]} */ ([visible(key), html`<bdi>${value}</bdi>`])),
  ];
  const known = rows.filter(([, value]) => value !== undefined);
  return html`
    <section>
      <h2>Figures</h2>
      <dl>${known.map(([label, value]) => html`<div><dt>${label}</dt><dd>${unbroken(value)}</dd></div>`)}</dl>
    </section>
  `;
}

/** Where an option comes from that the circuit does not set. @type {Record<string, string>} */
const SOURCES = { cluster: "all circuits", defaults: "configuration file" };

/** @param {{ circuit: Circuit }} props */
function Policy({ circuit }) {
  const { policy } = circuit;
  const path = () => circuitPath(circuit.name, "policy", { consistency: "local" });
  /** @type {{ data?: { origins?: import("./policy.js").Origin[] } }} */
  const { data } = usePolled(path, FLEET_INTERVAL_MS, JSON.stringify(policy));
  const origin = (/** @type {string} */ option) => {
    const layers = originText(data?.origins, option);
    if (layers) return html`<bdi>${layers}</bdi>`;
    if (policy?.own.includes(option)) return "this circuit";
    const from = policy?.inherited?.find(({ options }) => options.includes(option));
    if (from?.profile !== undefined) return html`profile <bdi>${visible(from.profile)}</bdi>`;
    return from ? SOURCES[from.source] ?? from.source : "built-in";
  };
  return html`
    <section>
      <h2>Policy</h2>
      ${policy?.warnings?.map((text) => html`<p class="banner">Warning: ${text}</p>`)}
      <table class="policy">
        <thead><tr><th scope="col">Option</th><th scope="col">Value</th><th scope="col">From</th></tr></thead>
        <tbody>
          ${policy && effectiveValues(policy, policy.own).map(({ option, text }) => html`
            <tr><th scope="row"><code>${option.name}</code> <small>${option.label}</small></th><td>${text}</td><td>${origin(option.name)}</td></tr>
          `)}
        </tbody>
      </table>
      <${ActionButtons} buttons=${[[{ kind: "try", circuit }, "Try another policy..."]]} />
    </section>
  `;
}

/**
 * The number of failures that a rule of this policy needs.
 * @param {Circuit["policy"]} policy
 */
function failuresToOpen(policy) {
  const rules = [
    policy?.max_attempts !== NEVER_OPENS && policy?.max_attempts,
    policy?.failure_count_threshold,
    policy?.failure_rate_threshold && policy.minimum_calls,
  ];
  const counts = rules.filter(Boolean).map(Number);
  return counts.length > 0 ? Math.min(...counts, 1_000_000) : 1;
}

/**
 * A command that opens the circuit, to try it.
 * @param {{ circuit: Circuit }} props
 */
function Report({ circuit }) {
  const [isCopied, setCopied] = useState(false);
  const failures = failuresToOpen(circuit.policy);
  const summary = { failures, leading_failures: failures, longest_failures: failures, trailing_failures: failures };
  const outcomes = failures <= 5 ? { outcomes: Array(failures).fill("failure") } : { summary };
  const body = JSON.stringify({ items: [{ name: circuit.name, ...outcomes, reason: "connection refused" }] });
  const command = `curl --json '${body.replaceAll("'", "'\\''")}' ${location.origin}${ROOT}v1/reports`;
  const copy = async () => {
    await navigator.clipboard.writeText(command);
    setCopied(true);
  };
  return html`
    <details class="report" id="report" open=${location.hash === "#report"}>
      <summary>Report failed calls with curl</summary>
      <p>Run this in a terminal. It reports ${counted(failures, "failure")}, and this page shows the effect at once.</p>
      <pre tabindex="0"><code>${command}</code></pre>
      ${"clipboard" in navigator && html`<button onClick=${copy}>${isCopied ? "Copied" : "Copy"}</button>`}
    </details>
  `;
}

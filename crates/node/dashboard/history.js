// The history of a circuit as a chart, and policies to try on it.

import { circuitPage, circuitPath, request } from "./api.js";
import { PERIODS, RANGES, fittingRange } from "./axes.js";
import { Chart } from "./chart.js";
import { needsAllRules, withAllRules } from "./class-rules.js";
import { Dialog, Field, Name, Select } from "./dialog.js";
import { InDoubt } from "./doubt.js";
import { clock, counted, duration } from "./format.js";
import { useRange } from "./parameters.js";
import { changesIn, valuesOf } from "./policy.js";
import { usePolled } from "./poll.js";
import { happened, interventions, stretches } from "./state.js";
import { suspensionsIn } from "./suspensions.js";
import { TRAFFIC_INTERVAL_MS, callsIn } from "./traffic.js";
import { html, useContext, useLayoutEffect, useMemo, useRef, useState } from "./ui.js";
import { navigate } from "./urls.js";

/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitHistory} CircuitHistory */
/** @typedef {import("./types.js").Trial} Trial */
/** @typedef {import("./types.js").TriedOpening} TriedOpening */

const REFRESH_MS = 15_000;

/** The node refuses a trial of an adaptive policy. */
const NOT_ADAPTIVE = { defaultValue: "no", hint: "Recorded calls cannot show what an adaptive policy would have done" };

/**
 * @param {{ circuit: Circuit, events: CircuitEvent[], clients?: import("./types.js").Client[],
 *   fitMs: number }} props `events` are the newest events. Until the user chooses a range, it
 *   contains the last `fitMs`.
 */
export function History({ circuit, events, clients, fitMs }) {
  const [chosen, setChosen] = useRange(RANGES);
  const range = chosen || fittingRange(fitMs);
  const isShortest = range === RANGES[0][0];
  const path = () => circuitPath(circuit.name, "history", { since_ms: range, ...(isShortest && { tenths: true }) });
  /** @type {{ data?: CircuitHistory, problem?: string }} */
  const { data: history, problem } = usePolled(path, isShortest ? TRAFFIC_INTERVAL_MS : REFRESH_MS, `${circuit.generation} ${circuit.shedding?.since}`);
  const knownAt = useContext(InDoubt)?.knownAt;
  const chart = useMemo(() => {
    if (!history) return null;
    const calls = callsIn(history);
    // The history can lack the newest events.
    const newer = events.filter(({ revision }) => revision > (history.events.at(-1)?.revision ?? 0)).reverse();
    const all = [...history.events, ...newer].filter(({ time }) => Date.parse(time) >= calls.from);
    const unknown = knownAt !== undefined && knownAt < calls.to ? [{ from: new Date(knownAt).toISOString(), to: history.to }] : [];
    const states = stretches({ ...history, events: all, gaps: [...history.gaps, ...unknown] }, circuit);
    return html`<${Chart} calls=${calls} stretches=${states} suspensions=${suspensionsIn(history, clients)} interventions=${interventions(all, circuit)} />`;
  }, [history, clients, knownAt, circuit.state, circuit.shedding?.since, events[0]?.revision, events.length]);
  return html`
    <section class="history">
      <div class="title">
        <h2>History</h2>
        <${RangeChoice} label="Last" ranges=${RANGES} range=${range} choose=${setChosen} />
      </div>
      ${problem && html`<p class="problem">${history ? `The calls since ${clock(history.to)} are not known.` : "The calls are not known."} ${problem}</p>`}
      ${chart ?? (!problem && html`<p class="note">Loading...</p>`)}
      ${history && history.gaps.length > 0 && html`<p class="note">No node has the history of the times whose state is not known.</p>`}
      <${GoToTime} name=${circuit.name} />
    </section>
  `;
}

/**
 * @param {{ label: string, ranges: [string, string][], range: string,
 *   choose: (range: string) => void }} props
 */
export function RangeChoice({ label, ranges, range, choose }) {
  return html`
    <label>
      ${label} <select value=${range} onChange=${(/** @type {Event} */ event) => choose(/** @type {HTMLSelectElement} */ (event.target).value)}>
        ${ranges.map(([value, text]) => html`<option value=${value} selected=${value === range}>${text}</option>`)}
      </select>
    </label>
  `;
}

/**
 * Asks for a time in the zone of the browser, and goes to the page of a circuit at that time.
 * @param {{ name: import("./types.js").CircuitName, at?: number }} props
 */
export function GoToTime({ name, at }) {
  const [first] = useState(() => {
    const time = new Date(at ?? Date.now());
    return new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toISOString().slice(0, 16);
  });
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    const local = String(new FormData(/** @type {HTMLFormElement} */ (event.target)).get("at"));
    navigate(circuitPage(name, new Date(local).toISOString().replace(".000", "")));
  };
  return html`
    <form class="go-to" onSubmit=${submit}>
      <label>Go to <input type="datetime-local" name="at" defaultValue=${first} max="9999-01-01T00:00" required /></label>
      <button>Show</button>
    </form>
  `;
}

/**
 * Asks when another policy would have opened the circuit.
 * @param {{ circuit: Circuit, period?: [number, number], now: () => number,
 *   close: () => void }} props `period` is the range of the page of an earlier time.
 */
export function TryPolicy({ circuit, period, now, close }) {
  const [trial, setTrial] = useState(/** @type {Trial | null} */ (null));
  /** @type {import("./types.js").EffectivePolicy} */
  const policy = circuit.policy ?? { max_attempts: 0, expiry: {}, own: [] };
  const submit = async (/** @type {FormData} */ form) => {
    setTrial(null);
    const { policy: tried } = changesIn(form, []);
    const since = form.get("since");
    const range = period && since === "page" ? { since_ms: Math.round(now() - period[0]), length_ms: period[1] - period[0] } : { since_ms: Number(since) };
    const body = { policy: (await needsAllRules(tried)) ? withAllRules(tried, policy) : tried, ...range };
    setTrial(await request("POST", circuitPath(circuit.name, "try-policy"), body, "The trial did not run."));
  };
  const periods = period ? [["page", `${clock(period[0])} to ${clock(period[1])}`], ...PERIODS.map(([ms, text]) => [ms, `the last ${text}`])] : PERIODS;
  return html`
    <${Dialog} title=${html`Try a policy on <${Name} name=${circuit.name} />`} button="Try the policy" submit=${submit} close=${close} onlyReads>
      <p>This shows when the circuit would have opened. It changes nothing. Empty fields stay as they are.</p>
      <${Select} name="since" label=${period ? "Calls of" : "Calls of the last"} options=${periods} value=${period ? "page" : PERIODS[2][0]} />
      ${valuesOf(policy, []).map(([subject, values], i) => html`
        <details open=${i === 0} onInput=${() => setTrial(null)}>
          <summary>${subject}</summary>
          ${values.map(({ option: { name, label }, text }) => html`<${Field} name=${name} label=${label} placeholder=${text} ...${name === "adaptive" && policy.adaptive && NOT_ADAPTIVE} />`)}
        </details>
      `)}
      ${trial && html`<${Result} trial=${trial} />`}
    <//>
  `;
}

/** @param {{ trial: Trial }} props */
function Result({ trial }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  // It is at the end of a long form.
  useLayoutEffect(() => void element.current?.scrollIntoView({ block: "nearest" }), [trial]);
  const times = (/** @type {string} */ verdict) => trial.openings.filter((opening) => opening.verdict === verdict).length;
  const [opens, mayOpen] = [times("opens"), times("may_open")];
  const parts = [opens && `opens ${counted(opens, "time")}`, mayOpen && `may open ${counted(mayOpen, "time")}`];
  const text = parts.filter(Boolean).join(", and ") || "stays closed";
  const length = duration(Math.round((Date.parse(trial.to) - Date.parse(trial.from)) / 60_000) * 60_000);
  return html`
    <div class="found" role="status" ref=${element}>
      <p><strong>The circuit ${text}${trial.cut_at ? ` up to ${clock(trial.cut_at)}` : ""}.</strong></p>
      ${trial.cut_at && html`<p>The trial reached its limit there, and says nothing about the time after that.</p>`}
      ${trial.gaps.map((gap) => html`<p>No node has the history from ${clock(gap.from)} to ${clock(gap.to)}.</p>`)}
      <p>${counted(trial.calls, "call")} in ${length}. It really opened ${counted(trial.recorded_openings, "time")}.</p>
      <ul>
        ${trial.openings.map((opening) => html`<li><time datetime=${opening.time}>${clock(opening.time)}</time> ${verdictText(opening)}</li>`)}
      </ul>
    </div>
  `;
}

/** @param {TriedOpening} opening */
function verdictText({ verdict, cause, rule, recorded, time, until }) {
  const really = recorded ? " It really opened." : "";
  if (verdict === "stays_closed") return `Stays closed.${really}`;
  const upTo = until && Date.parse(until) > Date.parse(time) + 60_000 ? ` up to ${clock(until)}` : "";
  if (verdict === "may_open") return `May open${upTo}: the history does not say enough.${really}`;
  const event = { type: "circuit_opened", cause, rule, openings_in_a_row: 1, failure_count: 0 };
  return `${happened(/** @type {CircuitEvent} */ (event))}.${really}`;
}

// The history of a circuit as a chart, and policies to try on it.

import { circuitPath, request } from "./api.js";
import { Dialog, Field, Name, Select } from "./dialog.js";
import { clock, counted, duration, number } from "./format.js";
import { changesIn, valuesOf } from "./policy.js";
import { STATES, happened, stretches } from "./state.js";
import { html, useEffect, useState } from "./ui.js";

/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitHistory} CircuitHistory */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").State} State */
/** @typedef {import("./types.js").Trial} Trial */
/** @typedef {import("./types.js").TriedOpening} TriedOpening */

const HOUR_MS = 3_600_000;
const REFRESH_MS = 30_000;

/** @type {[string, string][]} */
const PERIODS = [
  [String(HOUR_MS), "hour"],
  [String(24 * HOUR_MS), "day"],
  [String(7 * 24 * HOUR_MS), "7 days"],
  [String(14 * 24 * HOUR_MS), "14 days"],
];

/** The size of the chart, in its own units. */
const [WIDTH, HEIGHT, BAND] = [1000, 120, 14];

/**
 * @param {{ name: CircuitName, circuit?: Circuit }} props
 */
export function History({ name, circuit }) {
  const [since, setSince] = useState(PERIODS[1][0]);
  const [history, setHistory] = useState(/** @type {CircuitHistory | null} */ (null));
  const [problem, setProblem] = useState("");
  useEffect(() => {
    let isCurrent = true;
    const read = async () => {
      if (document.hidden) return;
      try {
        const path = circuitPath(name, "history");
        const query = new URLSearchParams({ since_ms: since });
        const read = await request("GET", `${path}${path.includes("?") ? "&" : "?"}${query}`);
        if (!isCurrent) return;
        setHistory(read);
        setProblem("");
      } catch (error) {
        if (isCurrent) setProblem(error instanceof Error ? error.message : String(error));
      }
    };
    void read();
    const timer = setInterval(() => void read(), REFRESH_MS);
    return () => {
      isCurrent = false;
      clearInterval(timer);
    };
  }, [name.scope, name.identifier, since, circuit?.generation]);
  return html`
    <section class="history">
      <div class="title">
        <h2>History</h2>
        <label>
          Last <select value=${since} onChange=${(/** @type {Event} */ event) => setSince(/** @type {HTMLSelectElement} */ (event.target).value)}>
            ${PERIODS.map(([value, text]) => html`<option value=${value} selected=${value === since}>${text}</option>`)}
          </select>
        </label>
      </div>
      ${problem && html`<p class="note">${problem}</p>`}
      ${history && html`<${Chart} history=${history} current=${circuit?.state ?? "closed"} />`}
    </section>
  `;
}

/** @param {{ history: CircuitHistory, current: State }} props */
function Chart({ history, current }) {
  const [from, to] = [Date.parse(history.from), Date.parse(history.to)];
  const x = (/** @type {number} */ time) => (WIDTH * Math.min(Math.max(time - from, 0), to - from)) / (to - from);
  const calls = history.periods.map((period) => period.successes + period.failures + period.slow);
  const most = Math.max(1, ...calls);
  const sum = (/** @type {number[]} */ counts) => counts.reduce((sum, count) => sum + count, 0);
  const failures = sum(history.periods.map((period) => period.failures));
  const opened = history.events.filter((event) => event.type === "circuit_opened").length;
  const text = `${counted(sum(calls), "call")}, ${number(failures)} failed, opened ${counted(opened, "time")}`;
  const height = HEIGHT - BAND - 4;
  return html`
    <svg viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label=${text}>
      ${history.periods.map((period, i) => {
        const start = Date.parse(period.from);
        const left = x(start);
        const width = Math.max(1, x(start + history.step_ms) - left - 0.5);
        const all = Math.max(1, (height * calls[i]) / most);
        const failed = calls[i] ? (all * period.failures) / calls[i] : 0;
        return html`
          <g>
            <title>${`${clock(start)}: ${counted(calls[i], "call")}, ${number(period.failures)} failed, ${number(period.rejected)} rejected`}</title>
            <rect class="calls" x=${left} width=${width} y=${height - all} height=${all} />
            <rect class="failed" x=${left} width=${width} y=${height - failed} height=${failed} />
          </g>
        `;
      })}
      ${stretches(history, current).map((stretch) => html`
        <rect class=${stretch.state} x=${x(stretch.from)} width=${Math.max(1, x(stretch.to) - x(stretch.from))} y=${HEIGHT - BAND} height=${BAND}>
          <title>${`${stretch.state === "gap" ? "Not known" : STATES[stretch.state]}: ${clock(stretch.from)} to ${clock(stretch.to)}`}</title>
        </rect>
      `)}
    </svg>
    <p class="ends"><span>${clock(from)}</span><span>${text}</span><span>${clock(to)}</span></p>
    ${history.gaps.length > 0 && html`<p class="note">No node has the history of the grey times.</p>`}
  `;
}

/**
 * Asks when another policy would have opened the circuit.
 * @param {{ circuit: Circuit, close: () => void }} props
 */
export function TryPolicy({ circuit, close }) {
  const [trial, setTrial] = useState(/** @type {Trial | null} */ (null));
  const policy = circuit.policy ?? { max_attempts: 0, expiry: {}, own: [] };
  const submit = async (/** @type {FormData} */ form) => {
    const body = { policy: changesIn(form, []).policy, since_ms: Number(form.get("since")) };
    setTrial(await request("POST", circuitPath(circuit.name, "try-policy"), body));
    return { text: "" };
  };
  // The dialog stays open after an answer.
  const closeByHand = (/** @type {unknown} */ done) => {
    if (!done) close();
  };
  return html`
    <${Dialog} title=${html`Try a policy on <${Name} name=${circuit.name} />`} button="Try the policy" submit=${submit} close=${closeByHand}>
      <p>This shows when the circuit would have opened. It changes nothing. Empty fields stay as they are.</p>
      <${Select} name="since" label="Calls of the last" options=${PERIODS} value=${PERIODS[2][0]} />
      ${valuesOf(policy, []).map(([subject, values], i) => html`
        <details open=${i === 0}>
          <summary>${subject}</summary>
          ${values.map(({ option: { name, label }, text }) => html`<${Field} name=${name} label=${label} placeholder=${text} />`)}
        </details>
      `)}
      ${trial && html`<${Result} trial=${trial} />`}
    <//>
  `;
}

/** @param {{ trial: Trial }} props */
function Result({ trial }) {
  const times = (/** @type {string} */ verdict) => trial.openings.filter((opening) => opening.verdict === verdict).length;
  const [opens, mayOpen] = [times("opens"), times("may_open")];
  const parts = [opens && `opens ${counted(opens, "time")}`, mayOpen && `may open ${counted(mayOpen, "time")}`];
  const text = parts.filter(Boolean).join(", and ") || "stays closed";
  const length = duration(Math.round((Date.parse(trial.to) - Date.parse(trial.from)) / 60_000) * 60_000);
  return html`
    <div class="found" role="status">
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

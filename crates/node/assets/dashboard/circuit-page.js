// The page of one circuit: its state, what can be done, its policy, and its recent events.

import { Badge, Name } from "./dialog.js";
import { ago, clock, number, visible } from "./format.js";
import { History } from "./history.js";
import { keyOf } from "./model.js";
import { changeText, effectiveValues } from "./policy.js";
import { STATES, classFigures, failures, happened, meaning, windowFigures } from "./state.js";
import { html, useEffect, useState } from "./ui.js";
import { ROOT } from "./urls.js";

/** @typedef {import("./dialogs.js").Action} Action */
/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitEvent} CircuitEvent */
/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./worker.js").Update} Update */

/**
 * @param {{ live: import("./live.js").Live, update: Update | null, now: number, name: CircuitName,
 *   act: (action: Action) => void }} props `now` is cluster time.
 */
export function CircuitPage({ live, update, now, name, act }) {
  const key = keyOf(name);
  useEffect(() => live.show({ kind: "circuit", name }), [key]);
  const shown = update?.circuit?.key === key ? update.circuit : undefined;
  const circuit = shown?.circuit;
  const title = html`<h1><${Name} name=${name} /></h1>`;
  if (!shown || !circuit) {
    const text = !shown || shown.isLoading ? "Loading..." : "This circuit is not registered.";
    return html`<main>${title}<p class="note">${text}</p>${shown && html`<${Events} ...${shown} now=${now} />`}</main>`;
  }
  /** @type {["open" | "close" | "reset" | "force" | "release" | "policy" | "remove", string][]} */
  const actions = [
    ["open", "Open..."],
    ["close", "Close..."],
    ["reset", "Reset..."],
    ["force", "Force..."],
    ["policy", "Change policy..."],
    ["remove", "Remove..."],
  ];
  if (circuit.mode) actions.unshift(["release", "End the mode..."]);
  return html`
    <main>
      <div class="title">${title}<${Badge} state=${circuit.state} /></div>
      <p class="meaning">${meaning(circuit, now)}</p>
      <p class="actions">
        ${actions.map(([kind, label]) => html`<button onClick=${() => act({ kind, circuit })}>${label}</button>`)}
      </p>
      <${Report} circuit=${circuit} />
      <div class="columns">
        <${Figures} circuit=${circuit} now=${now} />
        <${Policy} circuit=${circuit} act=${act} />
      </div>
      <${History} name=${name} circuit=${circuit} />
      <${Events} ...${shown} now=${now} />
    </main>
  `;
}

/** @param {{ circuit: Circuit, now: number }} props */
function Figures({ circuit, now }) {
  const { totals, metadata, mode } = circuit;
  const time = (/** @type {string | undefined} */ at) =>
    at && html`<time datetime=${at} title=${at}>${clock(at)}</time> (${ago(now - Date.parse(at))})`;
  /** @type {[string, unknown][]} */
  const rows = [
    ["Reason for the mode", mode?.reason && html`<bdi>${mode.reason}</bdi>`],
    ["Mode set by", mode?.actor && html`<bdi>${visible(mode.actor)}</bdi>`],
    ["Failures in a row", failures(circuit)],
    ["Calls in the window", windowFigures(circuit)],
    ["Last error classes", classFigures(circuit.last_classes) || undefined],
    ["Last reason", circuit.last_reason && html`<bdi>${circuit.last_reason}</bdi>`],
    [`${STATES[circuit.state]} since`, time(circuit.changed_at)],
    ["Openings in a row", circuit.openings_in_a_row || undefined],
    ["Last failure", time(circuit.last_failure_at)],
    ["Last success", time(circuit.last_success_at)],
    ["Successful calls", totals && number(totals.successes)],
    ["Failed calls", totals && number(totals.failures)],
    ["Rejected calls", totals && number(totals.rejected)],
    ["Slow calls", circuit.slow_calls ? number(circuit.slow_calls) : undefined],
    ["Registered", time(circuit.registered_at)],
    ...Object.entries(metadata).map(([key, value]) => /** @type {[string, unknown]} */ ([visible(key), html`<bdi>${value}</bdi>`])),
  ];
  const known = rows.filter(([, value]) => value !== undefined);
  return html`
    <section>
      <h2>Figures</h2>
      <dl>${known.map(([label, value]) => html`<div><dt>${label}</dt><dd>${value}</dd></div>`)}</dl>
    </section>
  `;
}

/** Where an option comes from that the circuit does not set. @type {Record<string, string>} */
const SOURCES = { cluster: "all circuits", defaults: "configuration file" };

/** @param {{ circuit: Circuit, act: (action: Action) => void }} props */
function Policy({ circuit, act }) {
  const { policy } = circuit;
  const origin = (/** @type {string} */ option) => {
    if (policy?.own.includes(option)) return "this circuit";
    const from = policy?.inherited?.find(({ options }) => options.includes(option));
    if (from?.profile !== undefined) return html`profile <bdi>${visible(from.profile)}</bdi>`;
    return from ? SOURCES[from.source] ?? from.source : "built-in";
  };
  return html`
    <section>
      <h2>Policy</h2>
      ${policy?.warnings?.map((text) => html`<p class="banner">Warning: ${text}</p>`)}
      <table>
        <thead><tr><th scope="col">Option</th><th scope="col">Value</th><th scope="col">From</th></tr></thead>
        <tbody>
          ${policy && effectiveValues(policy, policy.own).map(({ option, text }) => html`
            <tr><th scope="row">${option.label}</th><td>${text}</td><td>${origin(option.name)}</td></tr>
          `)}
        </tbody>
      </table>
      <p><button onClick=${() => act({ kind: "try", circuit })}>Try another policy...</button></p>
    </section>
  `;
}

/**
 * A command that opens the circuit, to try it.
 * @param {{ circuit: Circuit }} props
 */
function Report({ circuit }) {
  const [isCopied, setCopied] = useState(false);
  const failures = Math.min(circuit.policy?.max_attempts ?? 1, 1_000_000);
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
      <p>Run this in a terminal. The circuit opens, and this page shows it at once.</p>
      <pre tabindex="0"><code>${command}</code></pre>
      ${"clipboard" in navigator && html`<button onClick=${copy}>${isCopied ? "Copied" : "Copy"}</button>`}
    </details>
  `;
}

/** @param {{ events: CircuitEvent[], isLoading: boolean, now: number }} props */
function Events({ events, isLoading, now }) {
  return html`
    <section>
      <h2>Recent events</h2>
      ${events.length === 0 && html`<p class="note">${isLoading ? "Loading..." : "The cluster no longer has events of this circuit."}</p>`}
      <ol class="events">
        ${events.map((event) => html`
          <li key=${event.revision}>
            <time datetime=${event.time} title=${ago(now - Date.parse(event.time))}>${clock(event.time)}</time>
            <span class=${event.type}>${happened(event)}${event.actor && html` by <bdi>${visible(event.actor)}</bdi>`}</span>
            <bdi class="reason">${event.reason ?? changeText(event.policy_change ?? {})}</bdi>
          </li>
        `)}
      </ol>
    </section>
  `;
}

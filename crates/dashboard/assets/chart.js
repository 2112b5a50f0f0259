// Draws the calls and the states of a circuit over time, with scale and legend.

import { marks, scale } from "./axes.js";
import { clock, counted, duration, number, rate, zone } from "./format.js";
import { STATES } from "./state.js";
import { suspectText } from "./suspensions.js";
import { totalOf } from "./traffic.js";
import { html } from "./ui.js";

/** @typedef {import("./state.js").Stretch} Stretch */
/** @typedef {import("./suspensions.js").Suspension} Suspension */

/**
 * @typedef {{ from: number, succeeded: number, ignored: number, slow: number, failed: number,
 *   rejected: number }} Period
 *
 * @typedef {{ from: number, to: number, step: number, periods: Period[] }} Calls Times are in
 *   milliseconds. `step` is the length of each period. Periods without calls may be missing.
 */

/** The size of the plot, in its own units. */
const [WIDTH, HEIGHT] = [1000, 100];

/** A suspension of a second stays visible. */
const MIN_WIDTH = 4;

/** On a phone, a label needs this part of the time axis. */
const LABEL_SHARE = 0.13;

/** The parts of a bar, from the bottom. */
const OUTCOMES = /** @type {const} */ (["failed", "rejected", "slow", "succeeded", "ignored"]);

/**
 * The calls of some periods in words.
 * @param {Period[]} periods
 */
function callsText(periods) {
  const [failed, rejected, slow, succeeded, ignored] = OUTCOMES.map((outcome) => periods.reduce((sum, period) => sum + period[outcome], 0));
  const more = [slow > 0 && `${number(slow)} slow`, ignored > 0 && `${number(ignored)} ignored`, rejected > 0 && `${number(rejected)} rejected`];
  return [counted(succeeded + ignored + slow + failed, "call"), `${number(failed)} failed`, ...more].filter(Boolean).join(", ");
}

/**
 * @param {{ calls: Calls, stretches: Stretch[], suspensions: Suspension[], interventions: string,
 *   at?: number }} props A line marks `at`.
 */
export function Chart({ calls, stretches, suspensions, interventions, at }) {
  const { from, to, step, periods } = calls;
  const isShown = (/** @type {{ from: number, to: number }} */ each) => each.to > from && each.from <= to;
  const [shownStretches, suspended] = [stretches.filter(isShown), suspensions.filter(isShown)];
  const x = (/** @type {number} */ time) => (WIDTH * Math.min(Math.max(time - from, 0), to - from)) / (to - from);
  // The last period is not over. If it has just begun, a single report would look like a peak.
  const length = (/** @type {Period} */ period) => Math.min(step, Math.max(to - period.from, step / 4));
  const { unit, ms, top } = scale(Math.max(0, ...periods.map((period) => totalOf(period) / length(period))));
  const bar = (/** @type {Period} */ period) => {
    const left = x(period.from);
    const width = Math.max(1, 0.92 * (x(period.from + step) - left));
    let y = HEIGHT;
    const parts = OUTCOMES.filter((outcome) => period[outcome] > 0).map((outcome) => {
      const height = Math.max(0.5, (HEIGHT * period[outcome] * ms) / length(period) / top);
      y -= height;
      return html`<rect class=${outcome} x=${left} width=${width} y=${y} height=${height} />`;
    });
    return html`<g><title>${`${clock(period.from)}, ${duration(step)}: ${callsText([period])}`}</title>${parts}</g>`;
  };
  const part = (/** @type {{ from: number, to: number }} */ each, /** @type {string} */ kind, /** @type {string} */ title) => {
    const width = Math.max(kind === "suspended" ? MIN_WIDTH : 1, x(each.to) - x(each.from));
    return html`
      <rect class=${kind} x=${Math.min(x(each.from), WIDTH - width)} width=${width} height=${kind === "suspended" ? 0.6 : 1}>
        <title>${`${title}: ${clock(Math.max(each.from, from))} to ${clock(each.to)}`}</title>
      </rect>
    `;
  };
  const replicas = new Set(suspended.map(({ client }) => client.session)).size;
  const text = `${callsText(periods)}, ${interventions}${replicas > 0 ? `, ${counted(replicas, "replica")} suspended` : ""}`;
  const outcomes = OUTCOMES.toReversed().filter((outcome) => !["slow", "ignored"].includes(outcome) || periods.some((period) => period[outcome] > 0));
  const states = [...new Set(shownStretches.map(({ state }) => state))];
  return html`
    <figure class="chart">
      <p class="unit">Calls and rejections ${unit}</p>
      <div class="scale" aria-hidden="true">${[top, top / 2, 0].map((value) => html`<span>${rate(value)}</span>`)}</div>
      <svg class="plot" viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label=${text}>
        ${[0, HEIGHT / 2, HEIGHT].map((y) => html`<line x1="0" x2=${WIDTH} y1=${y} y2=${y} />`)}
        ${periods.map(bar)}
        ${at !== undefined && html`<line class="at" x1=${x(at)} x2=${x(at)} y1="0" y2=${HEIGHT} />`}
      </svg>
      <span class="band-label">State</span>
      <svg class="band" viewBox=${`0 0 ${WIDTH} 1`} preserveAspectRatio="none" aria-hidden="true">
        ${shownStretches.map((stretch) => part(stretch, stretch.state, stateText(stretch.state)))}
        ${suspended.map((each) => part(each, "suspended", `Suspended, ${suspectText(each.client)}`))}
      </svg>
      <div class="times">
        ${marks(from, to - LABEL_SHARE * (to - from)).map(({ time, label }) => html`<span style=${{ left: `${(100 * x(time)) / WIDTH}%` }}>${label}</span>`)}
      </div>
      <figcaption>
        <span class="legend">${outcomes.map((outcome) => html`<span class=${`key ${outcome}`}>${outcome}</span>`)}</span>
        <span class="legend">${states.map((state) => html`<span class=${`key line ${state}`}>${stateText(state).toLowerCase()}</span>`)}${replicas > 0 && html`<span class="key line suspended">replica suspended</span>`}</span>
        <span>${text}</span>
        <span>Times in ${zone(to)}</span>
      </figcaption>
    </figure>
  `;
}

/** @param {Stretch["state"]} state */
export function stateText(state) {
  return { ...STATES, shedding: "Shedding", gap: "Not known" }[state];
}

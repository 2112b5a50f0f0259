// Draws the calls and the states of a circuit over time, with scale and legend.

import { marks, scale } from "./axes.js";
import { CONDITIONS } from "./condition.js";
import { clock, counted, duration, number, rate, zone } from "./format.js";
import { totalOf } from "./traffic.js";
import { html } from "./ui.js";

/** @typedef {import("./state.js").Stretch} Stretch */

/**
 * @typedef {{ from: number, succeeded: number, slow: number, failed: number, rejected: number }} Period
 *
 * @typedef {{ from: number, to: number, step: number, periods: Period[] }} Calls Times are in
 *   milliseconds. `step` is the length of each period. Periods without calls may be missing.
 */

/** The size of the plot, in its own units. */
const [WIDTH, HEIGHT] = [1000, 100];

/** On a phone, a label needs this part of the time axis. */
const LABEL_SHARE = 0.13;

/** The parts of a bar, from the bottom. */
const OUTCOMES = /** @type {const} */ (["failed", "rejected", "slow", "succeeded"]);

/**
 * The calls of some periods in words.
 * @param {Period[]} periods
 */
function callsText(periods) {
  const [failed, rejected, slow, succeeded] = OUTCOMES.map((outcome) => periods.reduce((sum, period) => sum + period[outcome], 0));
  const more = [slow > 0 && `${number(slow)} slow`, rejected > 0 && `${number(rejected)} rejected`];
  return [counted(succeeded + slow + failed + rejected, "call"), `${number(failed)} failed`, ...more].filter(Boolean).join(", ");
}

/** @param {{ calls: Calls, stretches: Stretch[], openings: number }} props */
export function Chart({ calls, stretches, openings }) {
  const { from, to, step, periods } = calls;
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
  const text = `${callsText(periods)}, opened ${counted(openings, "time")}`;
  const outcomes = OUTCOMES.toReversed().filter((outcome) => outcome !== "slow" || periods.some(({ slow }) => slow > 0));
  const states = [...new Set(stretches.map(({ state }) => state))];
  return html`
    <figure class="chart">
      <p class="unit">Calls ${unit}</p>
      <div class="scale" aria-hidden="true">${[top, top / 2, 0].map((value) => html`<span>${rate(value)}</span>`)}</div>
      <svg class="plot" viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label=${text}>
        ${[0, HEIGHT / 2, HEIGHT].map((y) => html`<line x1="0" x2=${WIDTH} y1=${y} y2=${y} />`)}
        ${periods.map(bar)}
      </svg>
      <span class="band-label">State</span>
      <svg class="band" viewBox=${`0 0 ${WIDTH} 1`} preserveAspectRatio="none" aria-hidden="true">
        ${stretches.filter((stretch) => stretch.to > from).map((stretch) => html`
          <rect class=${stretch.state} x=${x(stretch.from)} width=${Math.max(1, x(stretch.to) - x(stretch.from))} height="1">
            <title>${`${stateText(stretch.state)}: ${clock(Math.max(stretch.from, from))} to ${clock(stretch.to)}`}</title>
          </rect>
        `)}
      </svg>
      <div class="times">
        ${marks(from, to - LABEL_SHARE * (to - from)).map(({ time, label }) => html`<span style=${{ left: `${(100 * x(time)) / WIDTH}%` }}>${label}</span>`)}
      </div>
      <figcaption>
        <span class="legend">${outcomes.map((outcome) => html`<span class=${`key ${outcome}`}>${outcome}</span>`)}</span>
        <span class="legend">${states.map((state) => html`<span class=${`key line ${state}`}>${stateText(state).toLowerCase()}</span>`)}</span>
        <span>${text}</span>
        <span>Times in ${zone(to)}</span>
      </figcaption>
    </figure>
  `;
}

/** @param {Stretch["state"]} state */
function stateText(state) {
  return state === "gap" ? "Not known" : CONDITIONS[state];
}

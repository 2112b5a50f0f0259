// The calls of the last minutes, as a picture for a row of the list.

import { drawing } from "./stalls.js";
import { totalOf } from "./traffic.js";
import { html } from "./ui.js";

/** @typedef {import("./chart.js").Period} Period */
/** @typedef {import("./stalls.js").Bar} Bar */

const HEIGHT = 100;

/**
 * The layers, from the back, with the calls up to the top of each.
 * @type {[string, (period: Period) => number][]}
 */
const LAYERS = [
  ["ignored", totalOf],
  ["succeeded", (period) => totalOf(period) - period.ignored],
  ["slow", ({ failed, rejected, slow }) => failed + rejected + slow],
  ["rejected", ({ failed, rejected }) => failed + rejected],
  ["failed", ({ failed }) => failed],
];

/** @param {{ calls: import("./chart.js").Calls }} props */
export function Sparkline({ calls }) {
  const { from, to, step, stalls } = calls;
  const { bars, marks } = drawing(calls);
  const steps = Math.floor((to - from) / step) + 1;
  const x = (/** @type {number} */ time) => Math.min(Math.max((time - from) / step, 0), steps);
  const perStep = (/** @type {Bar} */ bar, /** @type {number} */ count) => count / (x(bar.to) - (bar.from - from) / step);
  const most = Math.max(1, ...bars.map((bar) => perStep(bar, totalOf(bar))));
  const box = (/** @type {number} */ left, /** @type {number} */ width, /** @type {number} */ height) => `M${left} ${HEIGHT}v${-height}h${width}v${height}z`;
  const outline = (/** @type {(period: Period) => number} */ count) => {
    const height = (/** @type {Bar} */ bar) => Math.max(4, Math.round((HEIGHT * perStep(bar, count(bar))) / most));
    return bars.filter((bar) => count(bar) > 0).map((bar) => box(x(bar.from), x(bar.to) - x(bar.from), height(bar))).join("");
  };
  const hatched = (/** @type {import("./stalls.js").Mark} */ stall) => {
    const place = { left: `${(100 * x(stall.from)) / steps}%`, width: `${(100 * (x(stall.to) - x(stall.from))) / steps}%` };
    return html`<span class="stall" style=${place} title=${stall.title} />`;
  };
  const label = `Calls of the last 5 minutes${stalls.length > 0 ? ", with a stall of the cluster" : ""}`;
  return html`
    <span class="stalls">
      <svg viewBox=${`0 0 ${steps} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label=${label}>
        ${LAYERS.map(([name, count]) => html`<path class=${name} d=${outline(count)} />`)}
      </svg>
      ${marks.map(hatched)}
    </span>
  `;
}

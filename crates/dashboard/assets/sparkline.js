// The calls of the last minutes, as a picture for a row of the list.

import { totalOf } from "./traffic.js";
import { html } from "./ui.js";

/** @typedef {import("./chart.js").Period} Period */

const HEIGHT = 100;

/**
 * The layers, from the back, with the calls up to the top of each.
 * @type {[string, (period: Period) => number][]}
 */
const LAYERS = [
  ["ignored", totalOf],
  ["succeeded", (period) => totalOf(period) - period.ignored],
  ["rejected", ({ failed, rejected }) => failed + rejected],
  ["failed", ({ failed }) => failed],
];

/** @param {{ calls: import("./chart.js").Calls }} props */
export function Sparkline({ calls: { from, to, step, periods } }) {
  const most = Math.max(1, ...periods.map(totalOf));
  const outline = (/** @type {(period: Period) => number} */ count) => {
    const bars = periods.filter((period) => count(period) > 0).map((period) => {
      const height = Math.max(4, Math.round((HEIGHT * count(period)) / most));
      return `M${(period.from - from) / step} ${HEIGHT}v${-height}h1v${height}z`;
    });
    return bars.join("");
  };
  return html`
    <svg viewBox=${`0 0 ${Math.floor((to - from) / step) + 1} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label="Calls of the last 5 minutes">
      ${LAYERS.map(([name, count]) => html`<path class=${name} d=${outline(count)} />`)}
    </svg>
  `;
}

// Draws the calls and the states of a circuit over time, with scale and legend.

import { marks, scale } from "./axes.js";
import { clock, counted, duration, number, rate, roughly, zone } from "./format.js";
import { drawing, stalledMs } from "./stalls.js";
import { STATES } from "./state.js";
import { suspectText } from "./suspensions.js";
import { totalOf } from "./traffic.js";
import { html, unbroken } from "./ui.js";

/** @typedef {import("./stalls.js").Bar} Bar */
/** @typedef {import("./stalls.js").Stall} Stall */
/** @typedef {import("./state.js").Stretch} Stretch */
/** @typedef {import("./suspensions.js").Suspension} Suspension */

/**
 * @typedef {{ from: number, succeeded: number, ignored: number, slow: number, failed: number,
 *   rejected: number }} Period
 *
 * @typedef {{ from: number, to: number, step: number, periods: Period[], stalls: Stall[],
 *   longestCountedStallMs?: number }} Calls Times are in milliseconds. `step` is the length of each
 *   period. Periods without calls may be missing. So may the calls of a longer stall.
 */

/** The size of the plot, in its own units. */
const [WIDTH, HEIGHT] = [1000, 100];

/** A suspension or a stall of a second stays visible. */
const MIN_WIDTH = 4;

/** On a phone, a label needs this part of the time axis. */
const LABEL_SHARE = 0.13;

const STALL_NOTE = "Clients keep calling during a stall. A hatched bar is the mean of what they reported later. Without a bar, the calls are not known.";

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
  const { from, to, step, periods, stalls } = calls;
  const drawn = drawing(calls);
  const isShown = (/** @type {{ from: number, to: number }} */ each) => each.to > from && each.from <= to;
  // The periods begin with a whole minute, which can be before the range.
  const [bars, stallMarks] = [drawn.bars.filter(isShown), drawn.marks];
  const [shownStretches, suspended] = [stretches.filter(isShown), suspensions.filter(isShown)];
  const x = (/** @type {number} */ time) => (WIDTH * Math.min(Math.max(time - from, 0), to - from)) / (to - from);
  // The last period is not over. If it has just begun, a single report would look like a peak.
  const length = (/** @type {Bar} */ period) => Math.max(Math.min(period.to, to) - period.from, step / 4);
  const { unit, ms, top } = scale(Math.max(0, ...bars.map((period) => totalOf(period) / length(period))));
  const bar = (/** @type {Bar} */ period) => {
    const left = x(period.from);
    const width = Math.max(1, x(period.to) - left - 0.08 * Math.min(x(period.to) - left, x(from + step)));
    let y = HEIGHT;
    const parts = OUTCOMES.filter((outcome) => period[outcome] > 0).map((outcome) => {
      const height = Math.max(0.5, (HEIGHT * period[outcome] * ms) / length(period) / top);
      y -= height;
      return html`<rect class=${outcome} x=${left} width=${width} y=${y} height=${height} />`;
    });
    const title = `${clock(period.from)}, ${duration(period.to - period.from)}${period.isMean ? " with a stall" : ""}: ${callsText([period])}`;
    return html`<g><title>${title}</title>${parts}</g>`;
  };
  const hatched = (/** @type {import("./stalls.js").Mark} */ stall) => {
    const width = Math.max(MIN_WIDTH, x(stall.to) - x(stall.from));
    const place = { left: `${(100 * Math.min(x(stall.from), WIDTH - width)) / WIDTH}%`, width: `${(100 * width) / WIDTH}%` };
    return html`<span class="stall" style=${place} title=${stall.title} />`;
  };
  const stalled = stalls.length > 0 && `cluster stalled for ${roughly(stalledMs(stalls, from, to))}`;
  const part = (/** @type {{ from: number, to: number }} */ each, /** @type {string} */ kind, /** @type {string} */ title) => {
    const width = Math.max(kind === "suspended" ? MIN_WIDTH : 1, x(each.to) - x(each.from));
    return html`
      <rect class=${kind} x=${Math.min(x(each.from), WIDTH - width)} width=${width} height=${kind === "suspended" ? 0.6 : 1}>
        <title>${`${title}: ${clock(kind === "suspended" ? each.from : Math.max(each.from, from))} to ${clock(each.to)}`}</title>
      </rect>
    `;
  };
  const replicas = new Set(suspended.map(({ client }) => client.session)).size;
  const unknownMs = stalledMs(shownStretches.filter(({ state }) => state === "gap"), from, to);
  const known = `${callsText(periods)}, ${interventions}${replicas > 0 ? `, ${counted(replicas, "replica")} suspended` : ""}`;
  const partly = unknownMs > 0 ? `${known}. Not known for ${roughly(Math.min(unknownMs, to - from))}` : known;
  const text = periods.length === 0 && unknownMs >= to - from ? "The calls of this time are not known" : partly;
  const outcomes = OUTCOMES.toReversed().filter((outcome) => !["slow", "ignored"].includes(outcome) || periods.some((period) => period[outcome] > 0));
  const states = [...new Set(shownStretches.map(({ state }) => state))];
  return html`
    <figure class="chart" data-from=${from} data-to=${to}>
      <p class="unit">Calls and rejections ${unit}</p>
      <div class="scale" aria-hidden="true">${[top, top / 2, 0].map((value) => html`<span>${rate(value)}</span>`)}</div>
      <svg class="plot" viewBox=${`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" role="img" aria-label=${stalled ? `${text}, ${stalled}` : text}>
        ${[0, HEIGHT / 2, HEIGHT].map((y) => html`<line x1="0" x2=${WIDTH} y1=${y} y2=${y} />`)}
        ${bars.map(bar)}
        ${at !== undefined && html`<line class="at" x1=${x(at)} x2=${x(at)} y1="0" y2=${HEIGHT} />`}
      </svg>
      <span class="band-label">State</span>
      <svg class="band" viewBox=${`0 0 ${WIDTH} 1`} preserveAspectRatio="none" aria-hidden="true">
        ${shownStretches.map((stretch) => part(stretch, stretch.state, stateText(stretch.state)))}
        ${suspended.map((each) => part(each, "suspended", `Suspended, ${suspectText(each.client)}`))}
      </svg>
      <div class="stalls">${stallMarks.map(hatched)}</div>
      <div class="times">
        ${marks(from, to - LABEL_SHARE * (to - from)).map(({ time, label }) => html`<span style=${{ left: `${(100 * x(time)) / WIDTH}%` }}>${label}</span>`)}
      </div>
      <figcaption>
        <span class="legend">${outcomes.map((outcome) => html`<span class=${`key ${outcome}`}>${outcome}</span>`)}</span>
        <span class="legend">${states.map((state) => html`<span class=${`key line ${state}`}>${stateText(state).toLowerCase()}</span>`)}${replicas > 0 && html`<span class="key line suspended">replica suspended</span>`}</span>
        ${stalled && html`<span class="key stall">${unbroken(stalled)}</span>`}
        <span class="totals">${unbroken(text)}</span>
        <span>Times in ${zone(to)}</span>
      </figcaption>
    </figure>
    ${stalled && html`<p class="note stall-note">${STALL_NOTE}</p>`}
  `;
}

/** @param {Stretch["state"]} state */
export function stateText(state) {
  return { ...STATES, shedding: "Shedding", gap: "Not known" }[state];
}

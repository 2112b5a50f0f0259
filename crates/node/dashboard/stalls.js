// The times in which the cluster took no reports.
//
// Clients keep calling during a stall, and the cluster counts those calls when it has ended. Drawn
// as they are counted, they look like a time without calls and then a peak. Neither has happened.

import { clock, roughly } from "./format.js";

/** @typedef {import("./chart.js").Calls} Calls */
/** @typedef {import("./chart.js").Period} Period */

/** @typedef {{ from: number, to: number }} Stall In milliseconds. One that lasts ends at the present. */

/**
 * @typedef {Period & { to: number, isMean: boolean }} Bar The calls from `from` to `to`. `isMean`:
 *   they are those of all periods around a stall.
 */

/** @typedef {{ from: number, to: number, title: string }} Mark The hatched area of a stall. */

/** Clients report a call up to about this much later. */
export const REPORT_DELAY_MS = 1_500;
/** Clients whose requests hang can take this long to return after a stall. */
const RETURN_MS = 15_000;
/** A stall below this part of a period moves too few calls to see. */
const VISIBLE_SHARE = 0.1;
const COUNTS = /** @type {const} */ (["succeeded", "ignored", "slow", "failed", "rejected"]);

/**
 * The stalls of a response that reach into a range: the oldest first, and without overlaps.
 * @param {{ stalls?: import("./types.js").HistoryGap[] }} response
 * @param {number} from
 * @param {number} to
 * @returns {Stall[]}
 */
export function stallsIn({ stalls = [] }, from, to) {
  const all = stalls.map((stall) => ({ from: Date.parse(stall.from), to: Math.min(Date.parse(stall.to), to) }));
  return joined(all.filter((stall) => stall.to > Math.max(from - REPORT_DELAY_MS, stall.from)));
}

/** @param {Stall[]} times */
function joined(times) {
  /** @type {Stall[]} */
  const found = [];
  for (const time of times.toSorted((a, b) => a.from - b.from)) {
    const last = found.at(-1);
    if (last && time.from < last.to) last.to = Math.max(last.to, time.to);
    else found.push({ ...time });
  }
  return found;
}

/**
 * The milliseconds of a range that belong to stalls.
 * @param {Stall[]} stalls
 * @param {number} from
 * @param {number} to
 */
export function stalledMs(stalls, from, to) {
  return stalls.reduce((sum, stall) => sum + Math.max(0, Math.min(stall.to, to) - Math.max(stall.from, from)), 0);
}

/**
 * The whole periods from the start of a stall until its calls are reported.
 * @param {Calls} calls
 * @param {Stall} stall
 */
function spanOf({ from, step, periods }, stall) {
  const origin = periods[0]?.from ?? from;
  const startOf = (/** @type {number} */ time) => origin + Math.floor((time - origin) / step) * step;
  const [first, last] = [startOf(stall.from), startOf(stall.to + REPORT_DELAY_MS)];
  // If a busy circuit stays silent, its clients have not found a node yet.
  const wasBusy = periods.some((period) => period.from === first - step || period.from === first);
  const next = wasBusy ? periods.find((period) => period.from >= last && period.from <= stall.to + RETURN_MS) : undefined;
  return { from: first, to: (next?.from ?? last) + step };
}

/**
 * The times whose periods have wrong counts. They can begin before the range.
 * @param {Calls} calls
 */
export function distorted(calls) {
  const visible = calls.stalls.filter(({ from, to }) => to - from >= VISIBLE_SHARE * calls.step);
  return joined(visible.map((stall) => spanOf(calls, stall)));
}

/**
 * What a chart draws. The periods around a stall become one bar with their mean. If the node has
 * left the calls of the stall out, that would be too low: then the mark covers them, with no bar.
 * @param {Calls} calls
 * @returns {{ bars: Bar[], marks: Mark[] }}
 */
export function drawing(calls) {
  const { step, periods, stalls, longestCountedStallMs = Infinity } = calls;
  const spans = distorted(calls);
  const long = stalls.filter(({ from, to }) => to - from > longestCountedStallMs);
  const uncounted = spans.filter(({ from, to }) => stalledMs(long, from, to) > 0);
  /** @type {Bar[]} */
  const bars = [];
  for (const period of periods.filter(({ from }) => !uncounted.some((span) => span.from <= from && from < span.to))) {
    const span = spans.find((each) => each.from < period.from && period.from < each.to);
    if (!span) {
      bars.push({ ...period, to: period.from + step, isMean: false });
      continue;
    }
    const earlier = bars.at(-1)?.from === span.from ? bars.pop() : undefined;
    const bar = { ...period, ...span, isMean: true };
    for (const count of COUNTS) bar[count] += earlier?.[count] ?? 0;
    bars.push(bar);
  }
  const within = (/** @type {Stall} */ { from, to }) => stalls.filter((stall) => stall.from < to && from < stall.to);
  const marks = joined([...stalls, ...uncounted]).map((mark) => ({ ...mark, title: `The cluster was stalled ${within(mark).map(stallTimes).join(", and ")}` }));
  return { bars, marks };
}

/**
 * `from 12:00:05 UTC to 12:00:25 UTC (20 s)`.
 * @param {Stall} stall
 */
export function stallTimes({ from, to }) {
  return `from ${clock(from)} to ${clock(to)} (${roughly(to - from)})`;
}

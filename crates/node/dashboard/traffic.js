// The recent calls of a circuit as figures.

import { REPORT_DELAY_MS, distorted, stalledMs, stallsIn } from "./stalls.js";

/** @typedef {import("./chart.js").Calls} Calls */
/** @typedef {import("./chart.js").Period} Period */
/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {import("./types.js").CircuitHistory} CircuitHistory */
/** @typedef {import("./types.js").TrafficList} TrafficList */

/**
 * The traffic of a circuit. `recent` has the last five minutes. The rates leave out the time around
 * a stall. `lacksRates`: no other time has calls, so the rates are good only for shares.
 * @typedef {Omit<import("./types.js").CircuitTraffic, "series"> & { recent?: Calls,
 *   lacksRates?: boolean }} Traffic
 *
 * @typedef Figures What the callers of a circuit get, as shares of the made and the rejected calls.
 * @property {number} unsuccessful The share that failed or was rejected.
 * @property {number} failed The share that failed.
 * @property {number} rejected The share that was rejected.
 * @property {number} slow The share that was slow.
 * @property {number} [since] They begin at this time, and not 30 seconds ago.
 */

/** The pause between two requests for traffic. */
export const TRAFFIC_INTERVAL_MS = 2_500;
/** From this share of unsuccessful calls on, it is worth a look. */
export const NOTABLE_SHARE = 0.01;
/** How long a call counts in the figures: 30 seconds, a step, and the pause between requests. */
const WINDOW_MS = 40_000;
/** The time that the figures of a node cover. */
const FIGURES_MS = 30_000;
/** After a longer stall, a node leaves the late reports out of its traffic. */
const LONGEST_COUNTED_STALL_MS = 10_000;

/**
 * The entries of a response, with times for their series.
 * @param {TrafficList} list
 * @returns {Traffic[]}
 */
export function trafficIn(list) {
  const { header, circuits, step_ms: step } = list;
  const to = Date.parse(header.cluster_time);
  return circuits.map(({ series, ...figures }) => {
    if (!series) return hasStall(list) ? { ...figures, lacksRates: true } : figures;
    const from = (Math.floor(to / step) - series.calls.length + 1) * step;
    const periods = series.calls.map((calls, i) => {
      const [failed, ignored, slow] = [series.failures[i], series.ignored?.[i] ?? 0, series.slow?.[i] ?? 0];
      return { from: from + i * step, succeeded: Math.max(0, calls - failed - ignored - slow), ignored, slow, failed, rejected: series.rejected[i] };
    });
    const stalls = stallsIn(list, from, to);
    const recent = { from, to, step, stalls, longestCountedStallMs: LONGEST_COUNTED_STALL_MS, periods: periods.filter((period) => totalOf(period) > 0) };
    return { ...figures, ...(hasStall(list) && ratesBesideStalls(figures, recent)), recent };
  });
}

/**
 * The rates in those steps of the last 30 seconds that no stall has changed. The shares stay.
 * @param {Traffic} traffic
 * @param {Calls} calls
 * @returns {Partial<Traffic>}
 */
function ratesBesideStalls({ calls_per_second: made, rejected_per_second: rejected }, calls) {
  const { to, step, periods } = calls;
  const [from, spans] = [Math.floor(to / step) * step + step - FIGURES_MS, distorted(calls)];
  const sound = periods.filter((period) => period.from >= from && stalledMs(spans, period.from, period.from + step) === 0);
  const count = sound.reduce((sum, period) => sum + totalOf(period), 0);
  const start = Math.max(from, periods[0]?.from ?? from);
  const ms = to - start - stalledMs(spans, start, to);
  if (count === 0 || ms < step / 2) return { lacksRates: true };
  const factor = (1_000 * count) / ms / (made + rejected);
  return { calls_per_second: factor * made, rejected_per_second: factor * rejected };
}

/**
 * Whether the cluster was stalled in the time that the figures of a response cover. A circuit without
 * calls can then have had some.
 * @param {TrafficList} list
 */
export function hasStall(list) {
  const to = Date.parse(list.header.cluster_time);
  return stallsIn(list, to - FIGURES_MS, to).length > 0;
}

/**
 * The calls in a history.
 * @param {CircuitHistory} history
 * @returns {Calls}
 */
export function callsIn(history) {
  const [from, to] = [Date.parse(history.from), Date.parse(history.to)];
  const periods = history.periods.map(({ from, successes, ignored, slow, failures, rejected }) => (
    { from: Date.parse(from), succeeded: successes, ignored, slow, failed: failures, rejected }
  ));
  return { from, to, step: history.step_ms, periods, stalls: stallsIn(history, from, to) };
}

/**
 * The made and the rejected calls of a period.
 * @param {Period} period
 */
export function totalOf({ succeeded, ignored, slow, failed, rejected }) {
  return succeeded + ignored + slow + failed + rejected;
}

/**
 * The figures of the last 30 seconds.
 * @param {Traffic} traffic
 * @returns {Figures}
 */
export function figuresOf({ calls_per_second: made, rejected_per_second: rejected, failed_share: failed, slow_share: slow }) {
  return shares(made + rejected, made * failed, rejected, made * slow);
}

/**
 * @param {number} all
 * @param {number} failed
 * @param {number} rejected
 * @param {number} slow
 */
function shares(all, failed, rejected, slow) {
  // Without the rounding, all calls can add up to less than 1.
  const share = (/** @type {number} */ part) => (part > 0 ? Number((part / all).toPrecision(12)) : 0);
  return { unsuccessful: share(failed + rejected), failed: share(failed), rejected: share(rejected), slow: share(slow) };
}

/**
 * When an incident or a mode of a circuit began or ended, if its traffic can still have earlier calls.
 * @param {Circuit} circuit
 * @param {number} now Cluster time, in milliseconds.
 */
export function changedAt({ incident, last_incident: last, changed_at: changed, registered_at: registered }, now) {
  const times = incident ? [incident.started_at] : [last?.ended_at, changed !== registered && changed];
  const time = Math.max(...times.map((at) => (at ? Date.parse(at) : -Infinity)));
  return now - time <= WINDOW_MS ? time : undefined;
}

/**
 * The figures of a circuit as it is now. If an incident has just begun or ended, the calls before
 * that do not count: with them, a dead dependency would look mild, and a recovered one sick.
 * @param {Circuit} circuit
 * @param {Traffic} traffic
 * @param {number} now Cluster time, in milliseconds.
 * @returns {Figures}
 */
function currentFigures(circuit, traffic, now) {
  const [whole, changed, calls] = [figuresOf(traffic), changedAt(circuit, now), traffic.recent];
  if (changed === undefined || !calls || calls.to - changed > FIGURES_MS + REPORT_DELAY_MS) return whole;
  const after = calls.periods.filter(({ from }) => from >= changed + REPORT_DELAY_MS);
  // Until a step has only later calls, the one with the change is the closest.
  const periods = after.length > 0 ? after : calls.periods.filter(({ from }) => from + calls.step > changed);
  if (periods.length === 0) return whole;
  const sum = (/** @type {(period: Period) => number} */ count) => periods.reduce((total, period) => total + count(period), 0);
  const [all, rejected] = [sum(totalOf), sum(({ rejected }) => rejected)];
  const slow = sum((period) => period.slow);
  return { ...shares(all, sum(({ failed }) => failed), rejected, slow), since: after.length > 0 ? changed : undefined };
}

/**
 * The figures to show. `undefined`: there are no calls, or the circuit has recovered and the figures
 * still have the calls of its incident.
 * @param {Circuit} circuit
 * @param {Traffic | undefined} traffic
 * @param {number} now Cluster time, in milliseconds.
 * @returns {Figures | undefined}
 */
export function shownFigures(circuit, traffic, now) {
  if (!traffic || traffic.calls_per_second + traffic.rejected_per_second === 0) return undefined;
  const figures = currentFigures(circuit, traffic, now);
  const isOutdated = circuit.condition === "healthy" && changedAt(circuit, now) !== undefined;
  if (isOutdated && figures.unsuccessful + figures.slow >= NOTABLE_SHARE) return undefined;
  const admitted = circuit.shedding && circuit.admitted_share;
  if (admitted === undefined || figures.rejected === 1) return figures;
  // The page has the admitted share beside these figures, so both must add up.
  const factor = admitted / (1 - figures.rejected);
  const failed = figures.unsuccessful === 1 ? admitted : Math.min(admitted, factor * figures.failed);
  return { ...figures, ...shares(1, failed, 1 - admitted, factor * figures.slow) };
}

/**
 * The made and the rejected calls a second, divided as in the figures beside them. Otherwise a
 * circuit that has just opened would still show the calls from before.
 * @param {Traffic | undefined} traffic
 * @param {Figures | undefined} figures Its `shownFigures`.
 */
export function shownRates(traffic, figures) {
  const { calls_per_second: made = 0, rejected_per_second: refused = 0 } = traffic ?? {};
  if (!figures) return { made, rejected: 0 };
  return { made: (made + refused) * (1 - figures.rejected), rejected: (made + refused) * figures.rejected };
}

// What the recent calls say about a circuit: whether it is failing, how badly, and since when.

/** @typedef {import("./chart.js").Calls} Calls */
/** @typedef {import("./chart.js").Period} Period */
/** @typedef {import("./types.js").CircuitHistory} CircuitHistory */
/** @typedef {import("./types.js").TrafficList} TrafficList */

/**
 * The traffic of a circuit. `recent` has the last five minutes.
 * @typedef {Omit<import("./types.js").CircuitTraffic, "series"> & { recent?: Calls }} Traffic
 *
 * @typedef {{ time: number, isEarlier: boolean }} Start `isEarlier`: it began at `time` or before.
 */

/** The pause between two requests for traffic. */
export const TRAFFIC_INTERVAL_MS = 2_500;
/** From this share of failed or slow calls on, a circuit is failing. */
const FAILING_SHARE = 0.01;
/** The shares between the ranks. Rows with about the same share then keep their places. */
const RANK_SHARES = [0.5, 0.2, 0.05, FAILING_SHARE];
/** The rank of a circuit without failures. */
export const HEALTHY = RANK_SHARES.length + 1;
/** How long a call counts in the figures: 30 seconds, a step, and the pause between requests. */
const WINDOW_MS = 40_000;
/** Failures with a longer time between them do not belong together. */
const MAX_PAUSE_MS = 60_000;

/**
 * The entries of a response, with times for their series.
 * @param {TrafficList} list
 * @returns {Traffic[]}
 */
export function trafficIn({ header, circuits, step_ms: step }) {
  const to = Date.parse(header.cluster_time);
  return circuits.map(({ series, ...figures }) => {
    if (!series) return figures;
    const from = (Math.floor(to / step) - series.calls.length + 1) * step;
    const periods = series.calls.map((calls, i) => {
      const failed = series.failures[i];
      return { from: from + i * step, succeeded: calls - failed, slow: 0, failed, rejected: series.rejected[i] };
    });
    return { ...figures, recent: { from, to, step, periods: periods.filter((period) => totalOf(period) > 0) } };
  });
}

/**
 * The calls in a history.
 * @param {CircuitHistory} history
 * @returns {Calls}
 */
export function callsIn({ from, to, step_ms: step, periods }) {
  const converted = periods.map(({ from, successes, ignored, slow, failures, rejected }) => (
    { from: Date.parse(from), succeeded: successes + ignored, slow, failed: failures, rejected }
  ));
  return { from: Date.parse(from), to: Date.parse(to), step, periods: converted };
}

/**
 * All calls of a period, also the rejected ones.
 * @param {Period} period
 */
export function totalOf({ succeeded, slow, failed, rejected }) {
  return succeeded + slow + failed + rejected;
}

/**
 * The place of a closed circuit in the list: 0 for the worst ones, up to `HEALTHY`.
 * @param {Traffic} [traffic]
 */
export function rank(traffic) {
  if (!traffic) return HEALTHY;
  const found = RANK_SHARES.findIndex((share) => traffic.failed_share + traffic.slow_share >= share);
  if (found >= 0) return found;
  // A closed circuit rejects the calls of a suspect, which then has no more failures.
  if (traffic.rejected_per_second > 0) return RANK_SHARES.length - 1;
  return traffic.failures > 0 ? RANK_SHARES.length : HEALTHY;
}

/**
 * Whether an operator should look at a closed circuit.
 * @param {Traffic} [traffic]
 */
export function isFailing(traffic) {
  return rank(traffic) < RANK_SHARES.length;
}

/**
 * Whether a closed circuit fails now. After an incident, the traffic still has its calls for a while.
 * @param {import("./types.js").Circuit} circuit
 * @param {Traffic | undefined} traffic
 * @param {number} now Cluster time, in milliseconds.
 */
export function stillFails({ state, changed_at: changedAt, registered_at: registeredAt, last_failure_at: failedAt }, traffic, now) {
  if (state !== "closed" || !isFailing(traffic)) return false;
  if (!changedAt || changedAt === registeredAt || now - Date.parse(changedAt) > WINDOW_MS) return true;
  return failedAt !== undefined && Date.parse(failedAt) > Date.parse(changedAt);
}

/**
 * When the current failures began. A much lower share before them does not count: most
 * dependencies always fail a few calls.
 * @param {Calls} calls
 * @param {Traffic} traffic
 * @returns {Start | undefined}
 */
export function failingSince({ from, to, step, periods }, traffic) {
  const { calls_per_second: made, rejected_per_second: rejected, failed_share: failed, slow_share: slow } = traffic;
  const current = (made * (failed + slow) + rejected) / (made + rejected);
  const isBad = (/** @type {Period} */ period) => 1 - period.succeeded / totalOf(period) >= current / 4;
  let time = to;
  for (const period of periods.filter(isBad).reverse()) {
    if (time - (period.from + step) > MAX_PAUSE_MS) break;
    time = period.from;
  }
  return time === to ? undefined : { time, isEarlier: time - from < MAX_PAUSE_MS };
}

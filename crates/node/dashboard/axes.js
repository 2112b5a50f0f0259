// The axes of a chart: its range of time, the marks in it, and the scale for calls.

import { minuteOfDay } from "./format.js";

const [MINUTE, HOUR, DAY] = [60_000, 3_600_000, 86_400_000];

/**
 * The ranges in milliseconds, with their names. The first one has steps of seconds.
 * @type {[string, string][]}
 */
export const RANGES = [
  [String(5 * MINUTE), "5 minutes"],
  [String(15 * MINUTE), "15 minutes"],
  [String(HOUR), "hour"],
  [String(6 * HOUR), "6 hours"],
  [String(DAY), "day"],
  [String(7 * DAY), "7 days"],
  [String(14 * DAY), "14 days"],
];

/** The ranges for incidents and trials. */
export const PERIODS = RANGES.filter(([ms]) => Number(ms) === HOUR || Number(ms) >= DAY);

/** @type {[string, number][]} */
const UNITS = [["a second", 1000], ["a minute", MINUTE], ["an hour", HOUR]];

/** Distances between the marks of the time axis. */
const MARK_STEPS = [MINUTE, 2 * MINUTE, 5 * MINUTE, 15 * MINUTE, HOUR, 2 * HOUR, 6 * HOUR, DAY, 2 * DAY, 4 * DAY];
/** So many labels fit on a phone. */
const MAX_MARKS = 5;
const DAY_MARK = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric" });

/**
 * The unit of the vertical axis, and a round number for its top.
 * @param {number} highest Calls a millisecond.
 */
export function scale(highest) {
  const fitting = UNITS.find(([, ms]) => highest === 0 || highest * ms >= 1);
  const [unit, ms] = fitting ?? UNITS[UNITS.length - 1];
  const value = Math.max(1, highest * ms);
  const power = 10 ** Math.floor(Math.log10(value));
  const top = power * ([1, 2, 3, 4, 6, 8].find((factor) => factor * power >= value) ?? 10);
  return { unit, ms, top };
}

/**
 * Round times of the local zone in a range, with their labels.
 * @param {number} from
 * @param {number} to
 */
export function marks(from, to) {
  const step = MARK_STEPS.find((each) => (to - from) / each < MAX_MARKS + 0.5) ?? to - from;
  const offset = (/** @type {number} */ time) => new Date(time).getTimezoneOffset() * MINUTE;
  const found = [];
  for (let local = Math.ceil((from - offset(from)) / step) * step; ; local += step) {
    const time = local + offset(local + offset(from));
    if (time > to) return found;
    found.push({ time, label: step < DAY ? minuteOfDay(time) : DAY_MARK.format(time) });
  }
}

/**
 * The shortest range that has this much of the past, and some time before it.
 * @param {number} ms
 */
export function fittingRange(ms) {
  const [range] = RANGES.find(([range]) => Number(range) >= 1.2 * ms) ?? RANGES[RANGES.length - 1];
  return range;
}

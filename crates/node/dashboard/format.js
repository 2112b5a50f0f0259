// Formats names, times and durations as text for people.

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** @type {[string, number][]} */
const UNITS = [
  ["d", DAY],
  ["h", HOUR],
  ["m", MINUTE],
  ["s", SECOND],
  ["ms", 1],
];

/** Characters that a browser does not show, or that look like a space. */
const INVISIBLE = /[\p{Cc}\p{Default_Ignorable_Code_Point}\u{fff9}-\u{fffb}\u{2800}]|(?! )\p{White_Space}/gu;

/**
 * Makes invisible characters visible, as the command line does: names that look the same can be
 * different.
 * @param {string} text
 */
export function visible(text) {
  /** @param {string} each */
  const escaped = (each) => `\\u{${(each.codePointAt(0) ?? 0).toString(16)}}`;
  return text.replace(INVISIBLE, escaped).replace(/^ +| +$/g, (spaces) => "\\u{20}".repeat(spaces.length));
}

/**
 * A duration with its exact value: `1m 30s`.
 * @param {number} ms
 */
export function duration(ms) {
  const parts = [];
  let rest = ms;
  for (const [unit, length] of UNITS) {
    const count = Math.floor(rest / length);
    if (count > 0) parts.push(`${count}${unit}`);
    rest -= count * length;
  }
  return parts.join(" ") || "0s";
}

/**
 * Reads a duration such as `30 min` or `1h 30m`, in milliseconds. `undefined`: it is not one.
 * @param {string} text
 */
export function parseDuration(text) {
  const part = /\s*(\d+)\s*(ms|d|h|m|s)(?:(?<=m)in)?/y;
  let ms = 0;
  let end = 0;
  for (let match = part.exec(text); match; match = part.exec(text)) {
    ms += Number(match[1]) * (UNITS.find(([unit]) => unit === match[2])?.[1] ?? 0);
    end = part.lastIndex;
  }
  return end > 0 && text.slice(end).trim() === "" ? ms : undefined;
}

/**
 * About how long something takes, for a countdown.
 * @param {number} ms
 */
export function roughly(ms) {
  const seconds = Math.max(0, Math.ceil(ms / SECOND));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  const minutes = Math.round(seconds / 60);
  if (minutes < 24 * 60) return `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
  return `${Math.floor(minutes / 1440)} d ${Math.floor((minutes % 1440) / 60)} h`;
}

/**
 * How long ago something happened.
 * @param {number} ms
 */
export function ago(ms) {
  if (ms < SECOND) return "now";
  if (ms < MINUTE) return `${Math.floor(ms / SECOND)} s ago`;
  if (ms < HOUR) return `${Math.floor(ms / MINUTE)} min ago`;
  if (ms < DAY) return `${Math.floor(ms / HOUR)} h ago`;
  return `${Math.floor(ms / DAY)} d ago`;
}

/** @type {Intl.DateTimeFormatOptions} */
const TIME_PARTS = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23", timeZoneName: "short" };
const TIME = new Intl.DateTimeFormat(undefined, TIME_PARTS);
const DATE_AND_TIME = new Intl.DateTimeFormat(undefined, { month: "short", day: "numeric", ...TIME_PARTS });
const WITH_YEAR = new Intl.DateTimeFormat(undefined, { year: "numeric", month: "short", day: "numeric", ...TIME_PARTS });

/**
 * The time of day and its zone, with the date and the year if they are not the current ones.
 * @param {number | string} time Milliseconds since 1970, or RFC 3339.
 */
export function clock(time) {
  const date = new Date(time);
  if (date.getFullYear() !== new Date().getFullYear()) return WITH_YEAR.format(date);
  const isToday = date.toDateString() === new Date().toDateString();
  return (isToday ? TIME : DATE_AND_TIME).format(date);
}

const MINUTE_OF_DAY = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

/**
 * `14:05`.
 * @param {number} time Milliseconds since 1970.
 */
export function minuteOfDay(time) {
  return MINUTE_OF_DAY.format(time);
}

/**
 * Reads a time in RFC 3339, in milliseconds since 1970. `undefined`: it is not one. The seconds are
 * optional. A space can stand for `+`, because that is what a query makes of it.
 * @param {string} text
 */
export function parseTime(text) {
  const [, day, time, offset] = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[-+ ]\d\d:\d\d)$/.exec(text.toUpperCase()) ?? [];
  const ms = day ? Date.parse(`${day}T${time}${offset.replace(" ", "+")}`) : NaN;
  // Browsers take February 30 for a day in March.
  return Number.isNaN(ms) || !new Date(day).toISOString().startsWith(day) ? undefined : ms;
}

/**
 * The time zone of this browser at a time, such as `UTC` or `GMT+1`.
 * @param {number} time
 */
export function zone(time) {
  return TIME.formatToParts(time).find(({ type }) => type === "timeZoneName")?.value ?? "";
}

/**
 * A rate with two or three digits: `0.25`, `3.1`, `1,240`.
 * @param {number} value
 */
export function rate(value) {
  const digits = value >= 10 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 2 };
  return value.toLocaleString(undefined, digits);
}

/**
 * A share as `28 %`. Only nothing is 0 %, and only all is 100 %.
 * @param {number} share
 */
export function percent(share) {
  if (share > 0 && share < 0.01) return "<1 %";
  return share > 0.99 && share < 1 ? ">99 %" : `${Math.round(100 * share)} %`;
}

/** @param {number} count */
export function number(count) {
  return count.toLocaleString();
}

/**
 * `1 node`, `3 nodes`.
 * @param {number} count
 * @param {string} noun
 */
export function counted(count, noun) {
  return `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
}

/** @param {number} count */
export function bytes(count) {
  const units = ["bytes", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  let value = count;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${value.toFixed(value < 10 && unit > 0 ? 1 : 0)} ${units[unit]}`;
}

/** Reads `Retry-After`, the time for which a dependency asks its callers to wait. */

import { isText } from "../base/fields.js";

const MAX_RETRY_AFTER = 30 * 86_400_000;

/** Whole milliseconds that a node accepts. */
export function boundRetryAfter(time: number | undefined): number | undefined {
  return time === undefined ? undefined : Math.ceil(Math.min(Math.max(time, 0), MAX_RETRY_AFTER));
}

/** The milliseconds of a `Retry-After` header. A date counts from the response's `Date`. */
export function parseRetryAfter(header: unknown, date?: unknown): number | undefined {
  if (isText(header) && /^\d+$/.test(header)) return Number(header) * 1000;
  const until = parseDate(header);
  return until === undefined ? undefined : until - (parseDate(date) ?? Date.now());
}

function parseDate(header: unknown): number | undefined {
  const time = isText(header) && header.endsWith(" GMT") ? Date.parse(header) : NaN;
  return Number.isNaN(time) ? undefined : time;
}

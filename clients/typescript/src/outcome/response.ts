/** Judges the responses that `guardFetch` gets, and those that a guarded function returns. */

import { Readable } from "node:stream";

import { attempt } from "../base/errors.js";
import { asObject, field, stored } from "../base/fields.js";
import { isRejectionByProxy, isStatus } from "./error-source.js";
import type { CircuitRules } from "./classifier.js";
import type { Stated } from "./failure.js";
import { findingsOf } from "./findings.js";
import { header } from "./link.js";
import { parseRetryAfter } from "./retry-after.js";

/** Libraries that answer with plain objects have no type but the set of their fields. */
const SHAPES = [
  ["status", "statusText", "headers", "config", "data"], // axios
  ["statusCode", "headers", "trailers", "body"], // undici.request
  ["statusCode", "rawHeaders", "httpVersion"], // node:http and got
  ["status", "statusText", "error", "count", "data"], // Supabase
] as const;

export interface Head {
  readonly status: number;
  readonly headers: object;
}

export interface ResultFailure extends Stated {
  readonly text: string;
}

/** A number is the status of a 4xx that counts as a success. Undefined is any other success. */
export type Judgement = ResultFailure | "ignored" | number | undefined;

/** The head of a returned response with a status from 400. No getter of the program runs. */
export function failedHeadOf(result: object): Head | undefined {
  try {
    if (!("status" in result || "statusCode" in result)) return undefined;
    const isOfFetch = (result as { [Symbol.toStringTag]?: unknown })[Symbol.toStringTag] === "Response";
    const shape = SHAPES.find((names) => names.every((name) => name in result));
    // got answers a compressed body with a stream that has only getters.
    const read = isOfFetch || result instanceof Readable ? field : stored;
    const status = isOfFetch ? read(result, "status") : shape && read(result, shape[0]);
    if (!isStatus(status) || status < 400) return undefined;
    return { status, headers: asObject(field(result, "headers")) ?? {} };
  } catch {
    // The result is a proxy.
    return undefined;
  }
}

export function hasFailureStatus({ status }: Pick<Head, "status">): boolean {
  return status === 429 || status >= 500;
}

/** The judgement without a rule of the program. */
export function judgeResponse({ status, headers }: Head, { report, view }: CircuitRules): Judgement {
  if (hasFailureStatus({ status })) return failureOf({ status, headers });
  if (status < 400) return undefined;
  const isThrottled =
    status === 403 && report.load && findingsOf({ headers }).facts.retry_after_ms !== undefined;
  // Only the facts have the time, so that `honorRetryAfter` does not open the circuit for it.
  return isThrottled || view.classes.counts(`${status}`) ? describe({ status, headers }) : status;
}

export function failureOf({ status, headers }: Head): ResultFailure | "ignored" {
  if (attempt(() => isRejectionByProxy({ status, headers }))) return "ignored";
  const retryAfter = attempt(() => parseRetryAfter(header(headers, "retry-after"), header(headers, "date")));
  // Here, only the program's `isFailure` can have chosen a client error.
  return { ...describe({ status, headers }), retryAfter, isStated: true };
}

function describe(response: Head): ResultFailure {
  return { text: `HTTP status ${response.status}`, errorClass: `${response.status}`, response };
}

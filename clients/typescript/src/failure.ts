/** Describes a failed call to the fleet: a reason without secrets, and a class. */

import { chainOf, grpcCode, inspect, isText, type Thrown, typeOf } from "./blame.js";
import { messageOf } from "./errors.js";
import { cut, NO_TEXT, reasonOf } from "./reason.js";

/** The class of a call that has passed a deadline. */
export const TIMEOUT = "timeout";

export interface Failure {
  readonly reason: string;
  readonly errorClass: string;
  readonly retryAfter: number | undefined;
}

/** What precedes the findings in an error. */
export interface Choices {
  readonly reason?: string | undefined;
  readonly errorClass?: string | undefined;
  readonly retryAfter?: number | undefined;
  /** The reason is the type of the error, or else the class. */
  readonly typeOnly?: boolean;
}

const MAX_CLASS = 64;
const MAX_RETRY_AFTER = 30 * 86_400_000;

/** Works for all that can be thrown. */
export function describeError(error: unknown, choices: Choices = {}): Failure {
  const found = examine(error);
  const errorClass = cut(choices.errorClass ?? found.errorClass ?? "", MAX_CLASS).replace(NO_TEXT, " ");
  const retryAfter = choices.retryAfter ?? found.retryAfter ?? 0;
  const text = choices.typeOnly ? (found.type ?? errorClass) : found.text;
  return {
    reason: reasonOf(choices.reason ?? text),
    errorClass,
    retryAfter: retryAfter > 0 ? Math.ceil(Math.min(retryAfter, MAX_RETRY_AFTER)) : undefined,
  };
}

/** The milliseconds of a `Retry-After` header. */
export function parseRetryAfter(header: unknown): number | undefined {
  if (!isText(header)) return undefined;
  if (/^\d+$/.test(header)) return Number(header) * 1000;
  return header.endsWith(" GMT") ? Date.parse(header) - Date.now() : undefined;
}

function examine(error: unknown): Choices & { text: string; type?: string | undefined } {
  if (typeof error === "string") return { text: error };
  try {
    const chain = chainOf(error);
    const [thrown = {}, cause] = chain;
    // The message of fetch is only "fetch failed".
    const texts = [thrown.name, messageOf(error).trimStart(), cause && messageOf(thrown.cause)];
    const { headers } = inspect(thrown.response ?? error);
    return {
      text: [...new Set(texts.filter(isText))].join(": "),
      type: typeOf(thrown),
      errorClass: [...chain.map(statusOf), thrown.code, cause?.code, thrown.name].find(isText),
      retryAfter: parseRetryAfter(headers?.get?.("retry-after") ?? headers?.["retry-after"]),
    };
  } catch {
    // Getters are code of others.
    return { text: messageOf(error) };
  }
}

/** The status of HTTP or gRPC. */
function statusOf(error: Thrown): string | undefined {
  const { status, statusCode } = inspect(error.response ?? error);
  return [status, statusCode, error.$metadata?.httpStatusCode].find(isStatus)?.toString() ?? grpcCode(error);
}

function isStatus(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 100 && value < 600;
}

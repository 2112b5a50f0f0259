/** Describes a failed call to the fleet: a reason without secrets, and a class. */

import {
  canHaveBody,
  chainOf,
  grpcCode,
  inspect,
  isStatus,
  isText,
  responseStatus,
  type Thrown,
  typeOf,
} from "./blame.js";
import { messageOf } from "./errors.js";
import { cut, NO_TEXT, reasonOf } from "./reason.js";
import type { ClassRules } from "./view.js";

/** The class of a call that has passed a deadline. */
export const TIMEOUT = "timeout";

/**
 * Of many failures, only the last is reported, so a text keeps its secrets until `reason` is read.
 * This holds no error: that can change, refers to other objects, and its getters can throw.
 */
export class Failure {
  #text: string;
  #isPublic = false;

  constructor(
    text: string,
    readonly errorClass: string,
    readonly retryAfter?: number,
    /** Lost time excuses it, also if a rule has given it another class. */
    readonly isTimeout = errorClass === TIMEOUT,
  ) {
    this.#text = text;
  }

  get reason(): string {
    this.prepare();
    return this.#text;
  }

  /** Makes the reason now, and so lets go of a long text. */
  prepare(): void {
    if (!this.#isPublic) this.#text = reasonOf(this.#text);
    this.#isPublic = true;
  }

  /** Whether the text is too long to wait for more than one report. */
  get isLarge(): boolean {
    return this.#text.length > LARGE_TEXT;
  }
}

/** What precedes the findings in an error. */
export interface Choices {
  readonly reason?: string | undefined;
  readonly errorClass?: string | undefined;
  readonly retryAfter?: number | undefined;
  readonly isTimeout?: boolean;
  readonly rules?: ClassRules;
  /** The reason is the type of the error, or else the class. */
  readonly typeOnly?: boolean;
}

const MAX_CLASS = 64;
const LARGE_TEXT = 16_384;
const MAX_RETRY_AFTER = 30 * 86_400_000;

/** Works for all that can be thrown. */
export function describeError(error: unknown, choices: Choices = {}): Failure {
  const found = examine(error);
  const derived = choices.errorClass ?? (choices.isTimeout ? TIMEOUT : found.errorClass) ?? "";
  // A rule that ignores the derived class wins over one for the type.
  const names =
    choices.errorClass === undefined && !choices.rules?.ignores(derived) ? found.names : undefined;
  const errorClass = names?.find((name) => choices.rules?.has(name)) ?? className(derived);
  const retryAfter = choices.retryAfter ?? found.retryAfter ?? 0;
  const text = choices.typeOnly ? (found.type ?? errorClass) : found.text;
  const wait = retryAfter > 0 ? Math.ceil(Math.min(retryAfter, MAX_RETRY_AFTER)) : undefined;
  return new Failure(choices.reason ?? text, errorClass, wait, derived === TIMEOUT);
}

function className(text: string): string {
  return /^[ -~]{0,64}$/.test(text) ? text : cut(text, MAX_CLASS).replace(NO_TEXT, " ");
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

function examine(error: unknown): Choices & { text: string; type?: string | undefined; names?: string[] } {
  if (typeof error === "string") return { text: error };
  try {
    const chain = chainOf(error);
    const [thrown = {}, cause] = chain;
    const [type, status] = [typeOf(thrown), chain.map(responseStatus).find(isStatus)];
    // The message of fetch is only "fetch failed". Those of many SDKs have the body of the response.
    const texts =
      status && canHaveBody(chain)
        ? [type, `HTTP status ${status}`]
        : [thrown.name, messageOf(error).trimStart(), cause && messageOf(thrown.cause)];
    // Unlike `join`, a template copies no text.
    let text = "";
    for (const [index, part] of texts.entries()) {
      if (isText(part) && texts.indexOf(part) === index) text = text ? `${text}: ${part}` : part;
    }
    const { headers } = inspect(thrown.response ?? error);
    const header = (name: "retry-after" | "date"): unknown => headers?.get?.(name) ?? headers?.[name];
    return {
      text,
      type,
      names: namesOf(thrown, cause, type).filter(isText),
      errorClass: [...chain.map(statusOf), thrown.code, cause?.code, thrown.name].find(isText),
      retryAfter: parseRetryAfter(header("retry-after"), header("date")),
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

/**
 * The names that become the class if they have a rule, the best first: the type that a status or
 * `timeout` stands for, and the class of Brama 0.7.0. That knew fewer statuses and timeouts.
 */
function namesOf(thrown: Thrown, cause: Thrown = {}, type = ""): unknown[] {
  const { status, statusCode } = inspect(thrown.response ?? thrown);
  const own = [status, statusCode].find(isStatus)?.toString();
  const timedOut = ({ name, code }: Thrown): boolean =>
    code === "ETIMEDOUT" || (isText(name) && name.includes("Timeout"));
  const former =
    timedOut(thrown) || timedOut(cause)
      ? undefined
      : [own, thrown.code, cause.code, thrown.name].find(isText);
  // Other types, such as the TypeError of fetch, would hide the codes of the network.
  return [(type.includes("Timeout") || (responseStatus(thrown) && type !== "Error")) && type, former];
}

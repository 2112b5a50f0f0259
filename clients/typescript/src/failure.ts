/** Describes a failed call to the fleet: a reason without secrets, and a class. */

import { unescape } from "node:querystring";

import { messageOf } from "./errors.js";

export interface Failure {
  readonly reason: string;
  readonly errorClass: string;
  readonly retryAfter: number | undefined;
}

/** What fetch, axios, got and the modules of Node.js put into their errors. */
interface Thrown {
  name?: unknown;
  code?: unknown;
  cause?: unknown;
  status?: unknown;
  statusCode?: unknown;
  response?: unknown;
  headers?: { get?: (name: string) => unknown; "retry-after"?: unknown };
}

const MAX_TEXT = 2048;
const MAX_RETRY_AFTER = 30 * 86_400_000;
/** Control characters, and halves of surrogate pairs. */
export const NO_TEXT = /[\p{Cc}\p{Cs}]/gu;
const USER = /:\/\/[^/?#]*@/g;
// A password can have a `/`, `?` or `#`. Then what looks like the port is no number.
const ODD_USER = /:\/\/(?!(\[[^\]/]*\]|[^/?#:]*)(:\d*)?([/?#]|$)).*@/;
const QUERY = /(:\/\/[^?#;]*)[?#;].*/;
const LABELS = [
  /\bbearer /,
  /authorization['"]?: ?['"]?basic /,
  /(?:password|secret|token|api[-_]?key)(?:=|['"]: ?|: (?=['"]))/,
];
const LABELLED = new RegExp(`(${LABELS.map((label) => label.source).join("|")})("[^"]*"|'[^']*'|\\S+)`, "gi");
const CLOSING = ")]}>.,;:!?#'\"`\\";

export function describe(reason: string, errorClass = "", retryAfter = 0): Failure {
  return {
    reason: cut(withoutSecrets(reason), 1024),
    errorClass: cut(errorClass, 64),
    retryAfter: retryAfter > 0 ? Math.ceil(Math.min(retryAfter, MAX_RETRY_AFTER)) : undefined,
  };
}

/** Works for all that can be thrown. `errorClass` and `retryAfter` precede those of the error. */
export function describeError(error: unknown, errorClass?: string, retryAfter?: number): Failure {
  try {
    const thrown = inspect(error);
    const cause = inspect(thrown.cause);
    const response = inspect(thrown.response ?? error);
    const status = [response.status, response.statusCode].find(isStatus)?.toString();
    // The message of fetch is only "fetch failed".
    const texts = [thrown.name, messageOf(error), thrown.cause && messageOf(thrown.cause)];
    const header = response.headers?.get?.("retry-after") ?? response.headers?.["retry-after"];
    const found = isTimeout(error) ? "timeout" : [status, thrown.code, cause.code, thrown.name].find(isText);
    return describe(
      [...new Set(texts.filter(isText))].join(": "),
      errorClass ?? found,
      retryAfter ?? parseRetryAfter(header),
    );
  } catch {
    // Getters are code of others.
    return describe(messageOf(error), errorClass, retryAfter);
  }
}

/** Whether the caller has aborted the call, and not because its time was up. */
export function isCancellation(error: unknown): boolean {
  return inspect(error).name === "AbortError" && !isTimeout(error);
}

export function isTimeout(error: unknown): boolean {
  return [inspect(error), inspect(inspect(error).cause)].some(
    ({ name, code }) => code === "ETIMEDOUT" || (isText(name) && name.includes("Timeout")),
  );
}

/** The milliseconds of a `Retry-After` header. */
export function parseRetryAfter(header: unknown): number | undefined {
  if (!isText(header)) return undefined;
  if (/^\d+$/.test(header)) return Number(header) * 1000;
  return header.endsWith(" GMT") ? Date.parse(header) - Date.now() : undefined;
}

/** Removes credentials, queries and fragments of URLs, and labelled secrets. In doubt, more. */
export function withoutSecrets(text: string): string {
  // Only the missing end of the last word could show that it is a password.
  const start = text.length > MAX_TEXT ? text.slice(0, Math.max(text.lastIndexOf(" ", MAX_TEXT), 0)) : text;
  return start.replace(/\S+/g, (word) => clean(word, 4)).replace(LABELLED, "$1***");
}

function clean(word: string, encodings: number): string {
  if (!word.includes("/") && !word.includes("%")) return word;
  let end = word.length;
  while (end > 0 && CLOSING.includes(word.charAt(end - 1))) end--;
  let url = word.slice(0, end).replace(USER, "://").replace(ODD_USER, "://").replace(QUERY, "$1");
  const query = url.indexOf("?");
  if (query > 0 && url.lastIndexOf("/", query) >= 0 && url.includes("=", query)) url = url.slice(0, query);
  const decoded = unescape(url).replaceAll("\\/", "/");
  if (decoded !== url) {
    const cleaned = encodings > 0 ? clean(decoded, encodings - 1) : "";
    if (cleaned !== decoded) url = cleaned;
  }
  return url + word.slice(end);
}

function cut(text: string, bytes: number): string {
  const plain = text.replace(NO_TEXT, " ");
  if (plain.length * 3 <= bytes) return plain;
  return plain.slice(0, new TextEncoder().encodeInto(plain, new Uint8Array(bytes)).read);
}

function inspect(error: unknown): Thrown {
  return Object(error) as Thrown;
}

function isText(value: unknown): value is string {
  return typeof value === "string" && value !== "";
}

function isStatus(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 100 && value < 600;
}

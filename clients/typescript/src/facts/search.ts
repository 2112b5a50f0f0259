/**
 * Reads what the dependency has said from an error: "Facts" in docs/internals/protocol.md. It goes
 * by shapes, because it imports no SDK, and a minified bundle has lost the names of its classes.
 */

import { isNativeError } from "node:util/types";

import { GRPC_CODES, isNetworkCode, isStatus, isText, isTimeout, typeOf } from "./blame.js";
import { attempt, BramaError } from "./errors.js";
import { boundRetryAfter, parseRetryAfter } from "./retry-after.js";
import type { Facts } from "./wire.js";

const MAX_ERRORS = 16;
const MAX_FIELDS = 64;
const MAX_PARTS = 24;
const MAX_LIST = 3;
const MAX_JSON = 16_384;
const MAX_TEXT = 200;
const MAX_CODES = 4;

/** The fields of an error that can have its response. */
const RESPONSES = ["response", "$response", "$metadata", "httpResponse", "rawResponse", "output"];
const STATUSES = [
  ...["status", "statusCode", "status_code", "httpStatusCode", "httpStatus", "http_status"],
  ...["httpCode", "http_code", "responseStatusCode"],
];
/** The fields that can have a body, or a part of one. */
const BODIES = [
  ...["error", "errors", "body", "data", "raw", "responseBody", "parsedBody", "details"],
  ...["extensions", "message"],
];
/** The fields that can have a code, the most specific first. */
const CODES = ["code", "Code", "errorCode", "error_code", "reason", "error", "__type", "type", "status"];
/** The fields that can have a time to retry, and the milliseconds of their units. */
const TIMES = Object.entries({
  ...{ retryAfterMs: 1, retryAfterInMs: 1, retry_after_ms: 1 },
  ...{ retryAfter: 1000, retryAfterSeconds: 1000, retry_after: 1000 },
});

const CODE = /^[A-Za-z][\w.-]{0,63}$/;
/** Node.js and HTTP libraries set these, and no provider. */
const LOCAL_CODE = /^(?:UND_)?ERR_|^(?:[Ee]rror|system|basic|default|cors|ETIMEDOUT)$/;
/** A connection that has failed in TLS or HTTP. */
const BROKEN_CODE = /^(?:ERR_(?:SSL|TLS|HTTP2)_|HPE_|CERT_|UNABLE_TO_VERIFY_|EPROTO$)|SELF_SIGNED_CERT/;
const TIMEOUT_CODE = /TIMED?_?OUT(?:_ERROR)?$/;
const TIMEOUT_TEXT =
  /\btimed out\b|\btimeout (?:of \d|exceeded|expired)|\b(?:read|connect|connection|request|statement) timeout$/i;

/** An error, or one of its causes. */
interface Link {
  readonly error: object;
  readonly depth: number;
  readonly responses: object[];
  readonly status: number | undefined;
  /** The name of its code of gRPC or Connect. */
  readonly rpc: string | undefined;
}

/** Works for all that can be thrown. */
export function findFacts(thrown: unknown): Facts {
  const links = attempt(() => linksOf(thrown)) ?? [];
  // Of the members of a group, a 404 must not hide a 503.
  const innerFirst = links.toSorted((a, b) => b.depth - a.depth || (b.status ?? 0) - (a.status ?? 0));
  const answer = innerFirst.find((link) => link.status ?? link.rpc);
  const sources = answer ? [answer] : innerFirst;
  const parts = attempt(() => partsOf(sources)) ?? [];
  // The message of an answer, and of each error around it, can have any text of the dependency.
  const isOwnText = (link: Link): boolean => link.depth > (answer?.depth ?? -1);
  return {
    status: answer?.status,
    codes: codesOf(parts, sources),
    timeout: links.some(
      (link) => attempt(() => isTimeout(link.error)) === true || (isOwnText(link) && saysTimeout(link)),
    ),
    network: links.some(isOfNetwork),
    retry_after_ms: boundRetryAfter(
      first(sources, (link) => attempt(() => headerTime(link))) ?? first(parts, fieldTime),
    ),
  };
}

/** What a report needs of the facts. Undefined if they say no more than the class. */
export function beyondClass(facts: Facts, errorClass: string): Facts | undefined {
  const { status, codes = [], timeout, network, retry_after_ms: time } = facts;
  if (timeout && errorClass === "timeout") return undefined;
  const hasCode = codes.some((code) => code !== errorClass || !GRPC_CODES.includes(code));
  const hasStatus = status !== undefined && `${status}` !== errorClass;
  const isRefuted = network && (status !== undefined || codes.length > 0);
  if (!hasCode && !hasStatus && !timeout && !isRefuted && time === undefined) return undefined;
  return {
    ...(status !== undefined && { status }),
    ...(codes.length > 0 && { codes }),
    ...(timeout ? { timeout } : network && { network }),
    ...(time !== undefined && { retry_after_ms: time }),
  };
}

function linksOf(thrown: unknown): Link[] {
  const links: Link[] = [];
  const add = (error: unknown, depth: number): void => {
    if (!isObject(error) || links.length >= MAX_ERRORS || links.some((link) => link.error === error)) return;
    if (error instanceof BramaError && !isTimeout(error)) return;
    const responses = RESPONSES.map((name) => field(error, name)).filter(isObject);
    links.push({ error, depth, responses, status: statusOf(error, responses), rpc: rpcCodeOf(error) });
  };
  add(thrown, 0);
  for (const { error, depth } of links) {
    for (const cause of [field(error, "cause"), ...errorsIn(error)]) add(cause, depth + 1);
  }
  return links;
}

/** The members of a group, and causes under other names, such as `detail` or `originalError`. */
function errorsIn(error: object): unknown[] {
  if (!isError(error)) return [];
  const names = Object.keys(error).slice(0, MAX_FIELDS);
  const values = names.map((name): unknown => Object.getOwnPropertyDescriptor(error, name)?.value);
  return [...values, ...listOf(field(error, "errors"), MAX_ERRORS)].filter(isError);
}

function statusOf(error: object, responses: object[]): number | undefined {
  // A lower number says nothing about a failure, and can be the exit code of a process.
  const asStatus = (value: unknown): number | undefined =>
    isStatus(value) && value >= 300 ? value : undefined;
  const status = first([...responses, error], (owner) =>
    first(STATUSES, (name) => asStatus(field(owner, name))),
  );
  if (status) return status;
  // Databases, FTP and AMQP have such codes too, but no headers.
  const code = asStatus(field(error, "code"));
  return code && headersOf([...responses, error]) ? code : undefined;
}

function rpcCodeOf(error: object): string | undefined {
  const has = (name: string): boolean => field(error, name) !== undefined;
  const code = field(error, "code");
  if (typeof code !== "number" || code === 0) return undefined;
  const isRpc = (has("details") && (has("metadata") || has("path"))) || has("statusDetails");
  return isRpc ? GRPC_CODES[code] : undefined;
}

/** The errors, their responses, and the bodies that these already hold. */
function partsOf(links: Link[]): object[] {
  const parts = new Set(links.flatMap(({ error, responses }) => [error, ...responses]));
  for (const part of parts) {
    for (const name of BODIES) {
      const value = field(part, name);
      if (value === undefined) continue;
      for (const each of listOf(parsed(value), MAX_LIST)) {
        if (isObject(each) && parts.size < MAX_PARTS) parts.add(each);
      }
    }
  }
  return [...parts];
}

function parsed(value: unknown): unknown {
  const isJson = isText(value) && value.length <= MAX_JSON && value.startsWith("{");
  return isJson ? attempt((): unknown => JSON.parse(value)) : value;
}

function codesOf(parts: object[], sources: Link[]): string[] {
  // In a stream, an error of AWS has its code only as its name, and no status.
  const named = sources.find(({ error, status, rpc }) => status ?? rpc ?? field(error, "$fault"));
  const last = [named?.rpc ?? (named && attempt(() => typeOf(named.error)))].filter(isCode);
  const codes = new Set<string>();
  for (const name of CODES) {
    for (const part of parts) {
      const value = field(part, name);
      const code = name === "__type" && isText(value) ? value.slice(-MAX_TEXT).split("#").at(-1) : value;
      if (isCode(code) && !last.includes(code)) codes.add(code);
    }
  }
  return [...[...codes].slice(0, MAX_CODES - last.length), ...last];
}

function isCode(value: unknown): value is string {
  return isText(value) && CODE.test(value) && !LOCAL_CODE.test(value) && !isNetworkCode(value);
}

function saysTimeout({ error }: Link): boolean {
  return TIMEOUT_CODE.test(textOf(error, "code")) || TIMEOUT_TEXT.test(textOf(error, "message"));
}

function isOfNetwork({ error }: Link): boolean {
  const code = textOf(error, "code");
  return isNetworkCode(code) || BROKEN_CODE.test(code) || field(error, "message") === "fetch failed";
}

function headerTime({ error, responses, rpc }: Link): number | undefined {
  const headers = rpc ? field(error, "metadata") : headersOf([...responses, error]);
  if (!isObject(headers)) return undefined;
  const after = header(headers, "retry-after");
  return (
    milliseconds(header(headers, "retry-after-ms"), 1) ??
    milliseconds(after, 1000) ??
    (after ? parseRetryAfter(after, header(headers, "date")) : undefined)
  );
}

function headersOf(owners: object[]): object | undefined {
  return first(owners, (owner) => [field(owner, "headers"), field(owner, "responseHeaders")].find(isObject));
}

function header(headers: object, name: string): unknown {
  const get = field(headers, "get");
  const key = (): string => Object.keys(headers).find((each) => each.toLowerCase() === name) ?? name;
  return listOf(typeof get === "function" ? get.call(headers, name) : field(headers, key()), 1)[0];
}

function fieldTime(part: object): number | undefined {
  return first(TIMES, ([name, unit]) => milliseconds(field(part, name), unit));
}

function milliseconds(value: unknown, unit: number): number | undefined {
  const amount = isText(value) && /^\d{1,20}(?:\.\d{1,20})?$/.test(value) ? Number(value) : value;
  return typeof amount === "number" && amount >= 0 ? amount * unit : undefined;
}

function first<Item, Found>(
  items: readonly Item[],
  find: (item: Item) => Found | undefined,
): Found | undefined {
  for (const item of items) {
    const found = find(item);
    if (found !== undefined) return found;
  }
  return undefined;
}

function listOf(value: unknown, most: number): unknown[] {
  return Array.isArray(value) ? value.slice(0, most) : [value];
}

function textOf(owner: object, name: string): string {
  const value = field(owner, name);
  return isText(value) ? value.slice(0, MAX_TEXT) : "";
}

/** A getter that throws hides no other field. */
function field(owner: object, name: string): unknown {
  try {
    return (owner as Record<string, unknown>)[name];
  } catch {
    return undefined;
  }
}

function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

function isError(value: unknown): boolean {
  return value instanceof Error || isNativeError(value);
}

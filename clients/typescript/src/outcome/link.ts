/**
 * Reads what a single error of a chain says, such as its status and its codes, without following
 * its causes. It recognizes errors by their fields, because the client imports no SDK, and a
 * minified bundle has lost the names of its classes.
 */

import { attempt } from "../base/errors.js";
import { asObject, field, handled, isError, isObject, isText, seek, stored } from "../base/fields.js";
import {
  GRPC_CODES,
  isAbort,
  isNetworkCode,
  isStatus,
  isTimeout,
  POOL_TEXT,
  typeOf,
} from "./error-source.js";
import { cancellationCodesOf, redisCodeOf, replyOf } from "./databases.js";
import { parseRetryAfter } from "./retry-after.js";
import { isWord, typesOf } from "./type-names.js";

const MAX_PARTS = 24;
const MAX_LIST = 3;
const MAX_JSON = 16_384;
const MAX_TEXT = 200;

/** The fields of an error that can have its response, besides `response`. */
const RESPONSES = ["$response", "$metadata", "httpResponse", "rawResponse", "output"];
const STATUSES = [
  ...["status", "statusCode", "status_code", "httpStatusCode", "httpStatus", "http_status"],
  ...["httpCode", "http_code", "responseStatusCode"],
];
const HEADERS = ["headers", "responseHeaders"];
/** The fields that can have a body, or a part of one. */
const BODIES = [
  ...["error", "errors", "body", "data", "raw", "responseBody", "parsedBody", "details"],
  ...["extensions", "message"],
];
const OTHER_CODES = ["Code", "errorCode", "error_code"];
/** The fields that can have a code, the most specific first. */
const CODES = ["code", ...OTHER_CODES, "reason", "error", "__type", "type", "status"];
/** The fields that can have a time to retry. */
const MILLISECONDS = ["retryAfterMs", "retryAfterInMs", "retry_after_ms"];
const TIMES = [...MILLISECONDS, "retryAfter", "retryAfterSeconds", "retry_after"];

const CODE = /^[A-Za-z][\w.-]{0,63}$/;
/** Node.js and HTTP libraries set these codes. That of SQLite stays, as it explains the number. */
const LOCAL_CODE = /^(?:UND_)?ERR_(?!SQLITE_)|^(?:[Ee]rror|system|basic|default|cors|ETIMEDOUT)$/;
/** The codes of a connection that has failed in TLS or HTTP. */
const BROKEN_CODE = /^(?:ERR_(?:SSL|TLS|HTTP2)_|HPE_|CERT_|UNABLE_TO_VERIFY_|EPROTO$)|SELF_SIGNED_CERT/;
const ERRNO = /^[A-Z][A-Z\d_]{2,63}$/;
const TIMEOUT_CODE = /TIMED?_?OUT(?:_ERROR)?$/;
const TIMEOUT_TEXT =
  /\btimed out\b|\btimeout (?:of \d|exceeded|expired)|\b(?:read|connect|connection|request|statement) timeout$/i;

/** One error of a chain. */
export interface Link {
  /** For a reason: the error's type, unless that says nothing. */
  readonly name?: string | undefined;
  /** For a reason: a code of the system or the runtime, which `codes` lacks. */
  readonly errno?: string | undefined;
  readonly status?: number | undefined;
  /** The name of the error's code of gRPC or Connect. */
  readonly rpc?: string | undefined;
  readonly sqlstate?: string | undefined;
  readonly number?: number | undefined;
  /** The database has ended the session. */
  readonly isFatal?: boolean;
  readonly types?: readonly string[];
  readonly codes?: readonly string[];
  /** The last code of an answer: `rpc`, or the name of its type. */
  readonly label?: string | undefined;
  readonly retryAfter?: number | undefined;
  readonly isTimeout?: boolean;
  /** The error's code or message speaks of a timeout. */
  readonly saysTimeout?: boolean;
  readonly isOfNetwork?: boolean;
  /** The error is a cancellation, or a rejection by Brama. */
  readonly isCancelled?: boolean;
}

/** Reads an error, and runs each getter at most once. Only a proxy can make it throw. */
export function readLink(error: object): Link {
  // The outcome and the class need these four fields anyway.
  const [name, text, code, response] = ["name", "message", "code", "response"].map((each) =>
    field(error, each),
  );
  const [message, codeText] = [shorten(text), shorten(code)];
  const responses = [response, ...RESPONSES.map((each) => stored(error, each))].filter(isObject);
  const owners = [...responses, error];
  const rpc = rpcCodeOf(error, code);
  const headers = seek(owners, rpc ? ["metadata"] : HEADERS, asObject);
  // Databases, FTP and AMQP have codes like statuses, but no headers.
  const status = seek(owners, STATUSES, asStatus) ?? (headers && asStatus(code));
  const { sqlstate, number, isFatal, adapter } = replyOf(error, code);
  const types = typesOf(error, adapter?.type);
  const parts = partsOf(error, responses);
  const copy = {
    name: typeOf({ name, constructor: error.constructor } as object),
    message,
    code,
    type: stored(error, "type"),
    syscall: stored(error, "syscall"),
    details: stored(error, "details"),
    metadata: headers,
  };
  // In a stream, an error of AWS has its code only as its name, and no status.
  const label = rpc ?? ((status ?? stored(error, "$fault")) ? asCode(copy.name) : undefined);
  const codes = [...cancellationCodesOf(error), redisCodeOf(error, types, message), code, ...codesIn(parts)];
  if (adapter) codes.push(adapter.code);
  if (code === undefined) codes.push(seek([error], OTHER_CODES, asCode));
  const saysTimeout = TIMEOUT_CODE.test(codeText) || TIMEOUT_TEXT.test(message);
  return {
    name: nameOf(copy.name, types, message, saysTimeout),
    // Beside a status, a code such as axios's `ERR_BAD_RESPONSE` says nothing more.
    errno: !status && !isCode(code) && !sqlstate && ERRNO.test(codeText) ? codeText : undefined,
    status,
    rpc,
    sqlstate,
    number: (status ?? rpc) ? undefined : number,
    isFatal,
    types,
    codes: codes.filter(isCode).filter((each) => each !== sqlstate),
    label,
    retryAfter: (headers && attempt(() => headerTime(headers))) ?? seek(parts, TIMES, fieldTime),
    isTimeout: isTimeout(copy) || (!!sqlstate && TIMEOUT_CODE.test(codeText)),
    saysTimeout,
    isOfNetwork: isNetworkCode(code) || BROKEN_CODE.test(codeText) || message === "fetch failed",
    isCancelled: isAbort(copy),
  };
}

/**
 * Whether a message can change what `readLink` finds. The cache of findings.ts treats all other
 * messages as equal, so this must cover each rule that reads one, also in `isTimeout` and for
 * Redis.
 */
export function isTelling(message: string): boolean {
  return /[Tt][Ii][Mm][Ee]|^(?:\{|[A-Z]{3}|fetch failed$|Request aborted$)/.test(shorten(message));
}

/** Whether the error's list `errors` has members. Any other list is a part of a body. */
export function isGroup(error: object): boolean {
  const errors = stored(error, "errors");
  return Array.isArray(errors) && (stored(error, "name") === "AggregateError" || errors.some(isError));
}

/** pg calls its errors `error`, and has plain ones for its timeouts. */
function nameOf(
  type: unknown,
  types: readonly string[],
  message: string,
  saysTimeout: boolean,
): string | undefined {
  if (POOL_TEXT.test(message)) return "PoolTimeout";
  if (isWord(type) && type !== "Error" && type !== "error") return type;
  return types[0] ?? (saysTimeout ? "Timeout" : undefined);
}

/** A lower number says nothing about a failure, and can be the exit code of a process. */
function asStatus(value: unknown): number | undefined {
  return isStatus(value) && value >= 300 ? value : undefined;
}

function rpcCodeOf(error: object, code: unknown): string | undefined {
  if (typeof code !== "number" || code === 0) return undefined;
  const isRpc = ("details" in error && ("metadata" in error || "path" in error)) || "statusDetails" in error;
  return isRpc ? GRPC_CODES[code] : undefined;
}

/** The error, its responses, and the bodies that these already hold. */
function partsOf(error: object, responses: object[]): object[] {
  const parts = new Set([error, ...responses]);
  // The getter `body` of Elasticsearch's errors reads `meta.body`.
  const meta = asObject(stored(error, "meta"));
  if (meta && "body" in meta) parts.add(meta);
  for (const part of parts) {
    for (const name of BODIES) {
      const value = stored(part, name);
      if (value === undefined) continue;
      for (const each of listOf(parsed(value), MAX_LIST)) {
        // The codes of one member must not reach the others.
        const isMember = part === error && name === "errors" && isGroup(error);
        if (isObject(each) && !isMember && parts.size < MAX_PARTS) parts.add(each);
      }
    }
  }
  return [...parts];
}

function parsed(value: unknown): unknown {
  const isJson = isText(value) && value.length <= MAX_JSON && value.startsWith("{");
  return isJson ? attempt((): unknown => JSON.parse(value)) : value;
}

function codesIn(parts: object[]): unknown[] {
  const codes = [];
  for (const name of CODES) {
    for (const part of parts) {
      const value = stored(part, name);
      if (isText(value)) codes.push(name === "__type" ? value.slice(-MAX_TEXT).split("#").at(-1) : value);
    }
  }
  return codes;
}

function isCode(value: unknown): value is string {
  return isText(value) && CODE.test(value) && !LOCAL_CODE.test(value) && !isNetworkCode(value);
}

function asCode(value: unknown): string | undefined {
  return isCode(value) ? value : undefined;
}

function headerTime(headers: object): number | undefined {
  const after = header(headers, "retry-after");
  return (
    milliseconds(header(headers, "retry-after-ms"), 1) ??
    milliseconds(after, 1000) ??
    (after ? parseRetryAfter(after, header(headers, "date")) : undefined)
  );
}

/** Reads a header from `Headers`, or from an object with any case of its keys. */
export function header(headers: object, name: string): unknown {
  const get = field(headers, "get");
  const key = (): string => Object.keys(headers).find((each) => each.toLowerCase() === name) ?? name;
  return listOf(typeof get === "function" ? handled(get.call(headers, name)) : field(headers, key()), 1)[0];
}

/** A field has 0 if the dependency has stated no time. */
function fieldTime(value: unknown, name: string): number | undefined {
  const time = milliseconds(value, MILLISECONDS.includes(name) ? 1 : 1000);
  return time === 0 ? undefined : time;
}

function milliseconds(value: unknown, unit: number): number | undefined {
  const amount = isText(value) && /^\d{1,20}(?:\.\d{1,20})?$/.test(value) ? Number(value) : value;
  return typeof amount === "number" && amount >= 0 ? amount * unit : undefined;
}

function listOf(value: unknown, most: number): unknown[] {
  return Array.isArray(value) ? value.slice(0, most) : [value];
}

function shorten(value: unknown): string {
  return isText(value) ? value.slice(0, MAX_TEXT) : "";
}

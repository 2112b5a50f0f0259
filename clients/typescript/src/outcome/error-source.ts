/**
 * Finds the source of an error: the dependency, a timeout, a cancellation or the caller's own
 * mistake. That decides whether the error counts against the circuit. The evidence is what fetch,
 * undici, axios, got, node-fetch, grpc-js and the modules of Node.js put into their errors. An
 * error's getters can throw, and so can the functions here unless they say otherwise.
 */

import { runInThisContext } from "node:vm";

import { attempt, messageOf, RejectedError } from "../base/errors.js";
import { get, handled, isText } from "../base/fields.js";
import { isAbortReason } from "./aborts.js";

/**
 * `caller`: a mistake of the program, or the refusal of a limiter or a breaker of its process.
 * `pool`: the wait for a slot has timed out. A dependency that hangs causes that, too.
 */
export type ErrorSource = "dependency" | "timeout" | "pool" | "cancelled" | "caller";

export interface Thrown {
  name?: unknown;
  code?: unknown;
  type?: unknown;
  stack?: unknown;
  cause?: unknown;
  errors?: unknown;
  syscall?: unknown;
  details?: unknown;
  metadata?: unknown;
  config?: { signal?: AbortSignal };
  status?: unknown;
  statusCode?: unknown;
  $metadata?: { httpStatusCode?: unknown };
  response?: unknown;
  headers?: { get?: (name: string) => unknown };
}

const MAX_CAUSES = 8;
const MAX_GROUP_DEPTH = 3;
export const GRPC_CODES = [
  ...["OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS"],
  ...["PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE"],
  ...["UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED"],
];
const ABORT_TYPES = new Set<unknown>(["AbortError", "CanceledError", "CancelError", "APIUserAbortError"]);
const ABORT_TEXT = /abort|cancel/i;
const TIMEOUT_TEXT = /time(?:d |d|-| )?out(?!=)|deadline/i;
const MISTAKE_CODES = new Set<unknown>([
  ...["ERR_INVALID_CHAR", "ERR_INVALID_HTTP_TOKEN", "ERR_HTTP_INVALID_HEADER_VALUE", "ERR_INVALID_URL"],
  ...["ERR_UNESCAPED_CHARACTERS", "ERR_INVALID_PROTOCOL", "ERR_BAD_OPTION", "ERR_BAD_OPTION_VALUE"],
  ...["ERR_FR_MAX_BODY_LENGTH_EXCEEDED", "UND_ERR_INVALID_ARG", "UND_ERR_NOT_SUPPORTED"],
  ...["UND_ERR_REQ_CONTENT_LENGTH_MISMATCH", "UND_ERR_CLOSED", "UND_ERR_DESTROYED", "EMFILE", "ENFILE"],
  ...[
    "ERR_HTTP2_INVALID_CONNECTION_HEADERS",
    "ERR_HTTP2_INVALID_HEADER_VALUE",
    "ERR_HTTP2_HEADER_SINGLE_VALUE",
  ],
  ...["ERR_HTTP2_INVALID_PSEUDOHEADER", "ERR_HTTP2_PSEUDOHEADER_NOT_ALLOWED", "ERR_HTTP2_FRAME_ERROR"],
  ...["ERR_HTTP2_CONNECT_AUTHORITY", "ERR_HTTP2_CONNECT_PATH", "ERR_HTTP2_CONNECT_SCHEME"],
  ...["EOPENBREAKER", "ESEMLOCKED"], // opossum
]);
/** The refusals of cockatiel and rate-limiter-flexible. */
const LIMITER_TYPES = /^(BulkheadRejectedError|(Broken|Isolated)CircuitError|RateLimiterRes)$/;
/** The mistakes that have no code. */
const MISTAKE_TEXT = new RegExp(
  [
    ...["^Headers\\.\\w+: ", "^Cannot convert argument to a ByteString"],
    ...["^Request with GET/HEAD method cannot have body", "^Only absolute URLs are supported"],
    // The stack does not show that these come from `fetch`.
    ...[
      "^'.*' (?:is not a valid HTTP method|HTTP method is unsupported)\\.",
      "^(?:Request|Headers) constructor: ",
    ],
    ...["^RequestInit: ", "^Request cannot be constructed from a URL", "^Cannot construct a Request with"],
    ...["^\\w+: .* is not an accepted type\\. ", "^Response body object should not be disturbed"],
    ...["^Only HTTP\\(S\\) protocols are supported", "^Unsupported protocol "],
    ...["^Metadata (?:key|string value) ", "^13 INTERNAL: Request message serialization failure"],
    // Bottleneck, async-mutex, generic-pool and mysql2 refuse at once with these texts.
    ...["^This job has been dropped by Bottleneck", "^mutex already locked", "^max waitingClients count"],
    ...["^Queue limit reached\\.$", "^No connections available\\.$"],
  ].join("|"),
);
/** The timeouts of pg's pool and of async-mutex. */
export const POOL_TEXT = /^timeout (?:exceeded when trying to connect|while waiting for mutex)/;
const NETWORK_CODES = /^(?:ECONN|EHOST|ENET|EAI_|ENOTFOUND|EPIPE|UND_ERR_SOCKET)/;
/** How node-fetch ends the text for a header, which begins with the header itself. */
const ILLEGAL_HEADER = "is not a legal HTTP header";
/** The error of node-fetch lacks the reason of its signal, but it is made in the signal's timer. */
const SIGNAL_TIMER = "_onTimeout (node:internal/abort_controller";
/** How the stack begins if undici's `fetch` has put itself on the error that it rejects with. */
const FETCH_FRAME =
  /^ {4}at (?:async )?(?:node:internal\/deps\/undici\/undici:|[\w.]*fetch \(.*undici[\w/\\]*[/\\](?:index\.js|undici):)/;

/** Each copy of undici, and so `fetch`, sets one of these globals when it is loaded. */
const DISPATCHERS = [1, 2].map((version) => Symbol.for(`undici.globalDispatcher.${version}`));
/** In Jest, the modules of Node.js have another global object than this one. */
const GLOBALS = [globalThis, runInThisContext("globalThis") as object];

/** Never throws. `signal` is the caller's, if the client knows it. */
export function findErrorSource(error: unknown, signal?: AbortSignal): ErrorSource {
  return attempt(() => errorSource(error, signal)) ?? "dependency";
}

/** Whether the error or one of its causes passes the test. Never throws. */
export function hasCause(error: unknown, test: (link: Thrown) => unknown): boolean {
  return !!attempt(() => chainOf(error).some(test));
}

function errorSource(error: unknown, signal?: AbortSignal, depth = 0): ErrorSource {
  const chain = chainOf(error);
  if (chain.some((link) => link instanceof RejectedError || isRejectionByProxy(link))) return "caller";
  const shown = signal?.aborted ? signal : get(inspect(error), "config")?.signal;
  const aborted = chain.some(isAbort) || isAbortReason(error);
  if (shown?.aborted && (aborted || error === shown.reason || chain.includes(shown.reason as Thrown))) {
    return chainOf(shown.reason).some(isTimeout) ? "timeout" : "cancelled";
  }
  if (chain.some(isTimeout)) return "timeout";
  if (aborted) {
    const byTimer = chain.some(
      (link) => get(link, "type") === "aborted" && String(link.stack).includes(SIGNAL_TIMER),
    );
    // An SDK aborts its own request at its timeout, and wraps that. A minified one has no type.
    const bySdk = chain
      .slice(0, Math.max(chain.findIndex(isAbort), 0))
      .some((link) => TIMEOUT_TEXT.test(messageOf(link)));
    return byTimer || bySdk ? "timeout" : "cancelled";
  }
  if (isBadRedirect(chain)) return "dependency";
  if (chain.some(isMistake)) return "caller";
  if (chain.some((link) => POOL_TEXT.test(messageOf(link)) && !responseStatus(link))) return "pool";
  const members = chain.map((link) => get(link, "errors")).find(Array.isArray) as unknown[] | undefined;
  if (members?.length && depth < MAX_GROUP_DEPTH) {
    const sources = new Set(members.map((member) => errorSource(member, signal, depth + 1)));
    return (
      (["dependency", "timeout", "pool", "cancelled"] as const).find((each) => sources.has(each)) ?? "caller"
    );
  }
  // For the network, `fetch` rejects with a TypeError that has a cause.
  if (get(inspect(error), "cause") === undefined && isFromFetch(inspect(error))) {
    return inspect(error).name === "TypeError" ? "caller" : "cancelled";
  }
  return "dependency";
}

/**
 * Whether an aborted signal explains an error of an unknown type, as a minified bundle has them. An
 * action need not obey a signal among its arguments, so other errors remain failures. Never throws.
 */
export function speaksOfAbort(error: unknown): boolean {
  const isUnknown = attempt(() => !chainOf(error).some((link) => responseStatus(link) ?? get(link, "code")));
  return !!isUnknown && hasCause(error, (link) => ABORT_TEXT.test(messageOf(link).slice(0, 100)));
}

/** Whether the error is that of a function that blocks, such as `execFileSync`. */
export function isFromBlockingCall({ syscall }: Thrown): boolean {
  return isText(syscall) && syscall.startsWith("spawnSync");
}

/** The name of a gRPC status in the specification. */
export function grpcCode(error: Thrown): string | undefined {
  const code = get(error, "code");
  const name = typeof code === "number" ? GRPC_CODES[code] : undefined;
  return name && get(error, "metadata") && get(error, "details") !== undefined ? name : undefined;
}

/** The status of the HTTP response that has caused the error. */
export function responseStatus(error: Thrown): number | undefined {
  const [answer, status] = [inspect(get(error, "response")), get(error, "status")];
  // The `status` of a child process is its exit code.
  const own = isStatus(status) && status > 255 && status;
  return [
    get(answer, "status"),
    get(answer, "statusCode"),
    error.$metadata?.httpStatusCode,
    get(error, "statusCode"),
    own,
  ].find(isStatus);
}

/**
 * Whether the message of the chain's first error can have the body of a response. A status alone
 * suggests a response, unless an error of the network has caused the error with that status.
 */
export function canHaveBody(chain: Thrown[]): boolean {
  const isOfNetwork = (link: Thrown): boolean => isTimeout(link) || isNetworkCode(get(link, "code"));
  return chain.some(
    (link, index) =>
      responseStatus(link) &&
      (!!(get(link, "response") ?? get(link, "headers")) || !chain.slice(index + 1).some(isOfNetwork)),
  );
}

export function isNetworkCode(code: unknown): boolean {
  return isText(code) && NETWORK_CODES.test(code);
}

export function isStatus(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 100 && value < 600;
}

/** The name of an error, or that of its class if it has none of its own. */
export function typeOf(error: Thrown): string | undefined {
  const own = error.name === "Error" && (error.constructor as { name?: unknown } | undefined)?.name;
  return [own, error.name].find(isText);
}

/** The error, and its causes. */
export function chainOf(error: unknown): Thrown[] {
  const chain = [inspect(error)];
  for (const link of chain) {
    const cause = get(link, "cause");
    if (cause && chain.length < MAX_CAUSES) chain.push(inspect(cause));
  }
  return chain;
}

export function inspect(error: unknown): Thrown {
  return Object(error) as Thrown;
}

export function isAbort(error: Thrown): boolean {
  // A CANCELLED of the server has other details.
  if (grpcCode(error) === "CANCELLED")
    return /^Cancelled (on client|by parent call)/.test(String(get(error, "details")));
  return ABORT_TYPES.has(typeOf(error)) || get(error, "code") === "ERR_CANCELED";
}

export function isTimeout(error: Thrown): boolean {
  const [code, type] = [get(error, "code"), get(error, "type")];
  if (code === "ETIMEDOUT" || code === "ESOCKETTIMEDOUT" || typeOf(error)?.includes("Timeout")) return true;
  if (type === "request-timeout" || type === "body-timeout") return true;
  // axios and superagent use this code of the system for their timeouts.
  if (code === "ECONNABORTED") return !error.syscall && messageOf(error) !== "Request aborted";
  return grpcCode(error) === "DEADLINE_EXCEEDED";
}

/**
 * Whether `brama proxy` has answered in place of the dependency. It takes an error or a response.
 */
export function isRejectionByProxy(error: Thrown): boolean {
  if (responseStatus(error) !== 503) return false;
  const { $response } = error as { $response?: unknown };
  return !!headerOf(get(error, "response") ?? $response ?? error, "brama-rejected");
}

export function headerOf(response: unknown, name: string): unknown {
  const headers = get(inspect(response), "headers");
  return handled(headers?.get?.(name) ?? (headers as Record<string, unknown> | undefined)?.[name]);
}

/** axios and `fetch` wrap the error of an invalid `Location`. Alone, that looks like a mistake. */
function isBadRedirect(chain: Thrown[]): boolean {
  return chain.some(
    (link) =>
      get(link, "code") === "ERR_FR_REDIRECTION_FAILURE" ||
      (get(inspect(get(link, "cause")), "code") === "ERR_INVALID_URL" && messageOf(link) === "fetch failed"),
  );
}

function isMistake(error: Thrown): boolean {
  // With a response, the code and the text can be those of the server's own limiters.
  if (responseStatus(error)) return false;
  const type = (error.constructor as { name?: unknown } | undefined)?.name;
  if (MISTAKE_CODES.has(get(error, "code")) || (isText(type) && LIMITER_TYPES.test(type))) return true;
  // Only the ends of a long text are read.
  const text = messageOf(error);
  return MISTAKE_TEXT.test(text.slice(0, 100)) || text.includes(ILLEGAL_HEADER, text.length - 100);
}

function isFromFetch(error: Thrown): boolean {
  // The first read of a stack formats it, which costs more than all the rest of a call.
  const isLoaded = GLOBALS.some((global) => DISPATCHERS.some((key) => key in global));
  if (!isLoaded && error.name !== "TypeError") return false;
  const { stack } = error;
  if (!isText(stack)) return false;
  const start = stack.indexOf("\n    at ") + 1;
  return start > 0 && FETCH_FRAME.test(stack.slice(start, start + 500));
}

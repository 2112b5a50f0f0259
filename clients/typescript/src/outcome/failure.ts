/** Describes a failed call to the fleet: a reason without secrets, a class, and facts. */

import { attempt, messageOf, TimeoutError } from "../base/errors.js";
import { get, handled, isText } from "../base/fields.js";
import type { Facts } from "../base/wire.js";
import {
  canHaveBody,
  chainOf,
  GRPC_CODES,
  grpcCode,
  inspect,
  isStatus,
  responseStatus,
  type Thrown,
  typeOf,
} from "./error-source.js";
import { type Chain, chainsOf } from "./chains.js";
import { factsIn } from "./facts.js";
import { cut, NO_TEXT, reasonOf } from "./reason.js";
import { boundRetryAfter, parseRetryAfter } from "./retry-after.js";
import { withoutStatement } from "./statements.js";
import { isWord, typesOf } from "./type-names.js";
import { typeReasonOf } from "./type-reason.js";
import { clientErrorIn, isClientError } from "./client-errors.js";

export { parseRetryAfter };

/** The class of a call that has passed a deadline. */
export const TIMEOUT = "timeout";

/**
 * Of many failures, only the last is reported, so a text keeps its secrets until it is read.
 * A failure holds no error: that can change, refers to other objects, and its getters can throw.
 */
export class Failure {
  #text: string;
  #isPublic = false;

  constructor(
    text: string,
    readonly errorClass: string,
    readonly retryAfter?: number,
    /** Lost time excuses a timeout, also if a rule has given it another class. */
    readonly isTimeout = errorClass === TIMEOUT,
    readonly facts?: Facts,
    /** With it, the text stays in this process. */
    private readonly typeReason?: string,
  ) {
    this.#text = text;
  }

  /** What the fleet reads. */
  get reason(): string {
    return this.typeReason ?? this.text;
  }

  /** The cleaned text, for the log of this process. */
  get text(): string {
    this.prepare();
    return this.#text;
  }

  /** Cleans the text at once, and so lets go of a long one. */
  prepare(): void {
    if (!this.#isPublic) this.#text = reasonOf(this.#text);
    this.#isPublic = true;
  }

  /** Whether the text is too long to wait for more than one report. */
  get isLarge(): boolean {
    return this.#text.length > LARGE_TEXT;
  }
}

/** What the choice of a class needs to know about the rules for classes. */
export interface ClassLookup {
  /** Whether the user has a rule for this name. */
  states(name: string): boolean;
  ignores(errorClass: string): boolean;
}

/** The choices of the program and the circuit. They replace what the client finds in an error. */
export interface Choices {
  readonly reason?: string | undefined;
  readonly errorClass?: string | undefined;
  readonly retryAfter?: number | undefined;
  readonly isTimeout?: boolean;
  readonly rules?: ClassLookup;
  /** The reason has the error's type and facts, and nothing of its text. */
  readonly typeOnly?: boolean;
  /** The error or the response that has the facts. Without it, the failure has none. */
  readonly evidence?: unknown;
  /** The cluster wants the durations of failures, so facts that repeat the class stay. */
  readonly isTimed?: boolean;
  /** The program itself has declared the call a failure. */
  readonly isStated?: boolean | undefined;
  readonly isAdaptive?: boolean;
}

const MAX_CLASS = 64;
const LARGE_TEXT = 16_384;

/** Describes anything that can be thrown. The function itself never throws. */
export function describeError(error: unknown, choices: Choices = {}): Failure {
  // The reason and the facts share one search, so that it runs each getter once.
  let chains: Chain[] | undefined;
  const search = (owner: unknown): Chain[] =>
    owner === error ? (chains ??= chainsOf(error)) : chainsOf(owner);
  const needsText = choices.reason === undefined;
  const found = examine(error, () => (needsText ? clientErrorIn(search(error)) : undefined));
  const ownClass = (choices.isTimeout ? TIMEOUT : found.errorClass) ?? "";
  const derived = choices.errorClass ?? ownClass;
  // A rule that ignores the derived class wins over one for the type.
  const names =
    choices.errorClass === undefined && !choices.rules?.ignores(derived) ? found.names : undefined;
  const errorClass = names?.find((name) => choices.rules?.states(name)) ?? className(derived);
  const retryAfter = choices.retryAfter ?? found.retryAfter ?? 0;
  const wait = retryAfter > 0 ? boundRetryAfter(retryAfter) : undefined;
  const facts = factsOf(choices, errorClass, search);
  const typeReason =
    needsText && choices.typeOnly
      ? (attempt(() => timeoutReason(error)) ??
        (typeReasonOf(search(error), found.type, ownClass) || errorClass || "error"))
      : undefined;
  return new Failure(choices.reason ?? found.text, errorClass, wait, derived === TIMEOUT, facts, typeReason);
}

/**
 * The client's own timeout keeps its text. It is made again, because a program can amend a message.
 */
function timeoutReason(error: unknown): string | undefined {
  const limit: unknown = error instanceof TimeoutError && error.timeout;
  return typeof limit === "number" ? `TimeoutError: timed out after ${limit} ms` : undefined;
}

function factsOf(
  choices: Choices,
  errorClass: string,
  search: (error: unknown) => Chain[],
): Facts | undefined {
  const { evidence, isTimeout, retryAfter = 0, isTimed } = choices;
  if (errorClass === TIMEOUT) return isTimed ? { timeout: true } : undefined;
  if (evidence === undefined) return undefined;
  const facts = isTimeout ? { timeout: true } : factsIn(search(evidence));
  if (retryAfter > 0)
    for (const each of facts.members ?? [facts]) each.retry_after_ms ??= boundRetryAfter(retryAfter);
  // Only its facts tell a client error from a failure that the program has stated.
  if (isClientError(facts)) {
    const isExempt =
      !choices.isStated || (choices.isAdaptive && facts.status !== 401 && facts.status !== 403);
    return isExempt ? facts : undefined;
  }
  const [only, ...others] = Object.keys(facts);
  if (others.length > 0) return facts;
  return !only || only === "network" || (!isTimed && repeatsClass(facts, errorClass)) ? undefined : facts;
}

function repeatsClass({ status, codes }: Facts, errorClass: string): boolean {
  return (
    status?.toString() === errorClass || (codes?.join() === errorClass && GRPC_CODES.includes(errorClass))
  );
}

function className(text: string): string {
  return /^[ -~]{0,64}$/.test(text) ? text : cut(text, MAX_CLASS).replace(NO_TEXT, " ");
}

/** `findClientError` gives what replaces the message, if a database has refused the request. */
function examine(
  error: unknown,
  findClientError: () => string | undefined,
): Choices & { text: string; type?: string | undefined; names?: string[] } {
  if (typeof error === "string") return { text: error };
  try {
    const chain = chainOf(error);
    const [thrown = {}, cause] = chain;
    const [type, status] = [typeOf(thrown), chain.map(responseStatus).find(isStatus)];
    // Many SDKs put the response's body into their messages, and databases quote values.
    const answer = status && canHaveBody(chain) ? `HTTP status ${status}` : findClientError();
    // pg calls its errors `error`.
    const shown = !status && type === "error" ? (typesOf(thrown)[0] ?? type) : type;
    // The message of fetch is only "fetch failed".
    const texts =
      answer === undefined
        ? [thrown.name, messageOf(error).trimStart(), cause && messageOf(get(thrown, "cause"))]
        : [shown, answer];
    // Unlike `join`, a template copies no text.
    let text = "";
    for (const [index, part] of texts.entries()) {
      if (isText(part) && texts.indexOf(part) === index) text = text ? `${text}: ${part}` : part;
    }
    const headers = get(inspect(get(thrown, "response") ?? error), "headers");
    const header = (name: "retry-after" | "date"): unknown =>
      handled(headers?.get?.(name) ?? headers?.[name]);
    return {
      text: withoutStatement(text, chain),
      type: isWord(shown) ? shown : typesOf(thrown)[0],
      names: namesOf(thrown, cause, type).filter(isText),
      errorClass: [
        ...chain.map(statusOf),
        get(thrown, "code"),
        cause && get(cause, "code"),
        thrown.name,
      ].find(isWord),
      retryAfter: parseRetryAfter(header("retry-after"), header("date")),
    };
  } catch {
    // A getter has thrown.
    return { text: findClientError() ?? messageOf(error) };
  }
}

/** The status of HTTP or gRPC. */
function statusOf(error: Thrown): string | undefined {
  return [directStatus(error), error.$metadata?.httpStatusCode].find(isStatus)?.toString() ?? grpcCode(error);
}

/** The status of the error's response, or its own if it has none. */
function directStatus(error: Thrown): number | undefined {
  const answer = inspect(get(error, "response") ?? error);
  return [get(answer, "status"), get(answer, "statusCode")].find(isStatus);
}

/**
 * The names that become the class if they have a rule, the best first: the type that a status or
 * `timeout` stands for, and the error's own status or code, such as axios's `ECONNABORTED`.
 */
function namesOf(thrown: Thrown, cause: Thrown = {}, type = ""): unknown[] {
  const own = directStatus(thrown)?.toString();
  const timedOut = (error: Thrown): boolean =>
    get(error, "code") === "ETIMEDOUT" || (isText(error.name) && error.name.includes("Timeout"));
  const specific =
    timedOut(thrown) || timedOut(cause)
      ? undefined
      : [own, get(thrown, "code"), get(cause, "code"), thrown.name].find(isText);
  // Other types, such as the TypeError of fetch, would hide the codes of the network.
  return [(type.includes("Timeout") || (responseStatus(thrown) && type !== "Error")) && type, specific];
}

/** Describes a failed call to the fleet: a reason without secrets, a class, and facts. */

import { attempt, messageOf, TimeoutError } from "../base/errors.js";
import { get, isText } from "../base/fields.js";
import type { Facts } from "../base/wire.js";
import { clientErrorIn, isClientError } from "./client-errors.js";
import { chainOf, GRPC_CODES } from "./error-source.js";
import { type Findings, findingsOf } from "./findings.js";
import { cut, NO_TEXT, reasonOf, startOf } from "./reason.js";
import { boundRetryAfter } from "./retry-after.js";
import { withoutStatement } from "./statements.js";
import { typeReasonOf } from "./type-reason.js";

/** The class of a call that has passed a deadline. */
const TIMEOUT = "timeout";
const MAX_CLASS = 64;
/** Of a longer text, a failure keeps only the start, because it can wait long for its report. */
const LARGE_TEXT = 16_384;

/**
 * Of many failures, only the last is reported, so the reason and the text are built when they are
 * read. A failure holds no error: that can change, refers to other objects, and its getters can
 * throw.
 */
export class Failure {
  #isClean = false;

  constructor(
    private message: string,
    /** What the error says besides its message. Undefined if the program has chosen the message. */
    private readonly findings: Findings | undefined,
    readonly errorClass: string,
    readonly retryAfter: number | undefined,
    /** Lost time excuses a timeout, also if a rule has given it another class. */
    readonly isTimeout: boolean,
    readonly facts: Facts | undefined,
    /** The reason, or a function that builds it. With one, the text stays in this process. */
    private typeReason: string | (() => string) | undefined,
  ) {}

  /** What the fleet reads. */
  get reason(): string {
    if (typeof this.typeReason === "function") this.typeReason = this.typeReason();
    return this.typeReason ?? this.text;
  }

  /** The cleaned text, for the log of this process. */
  get text(): string {
    if (!this.#isClean) this.message = reasonOf((this.findings && answerIn(this.findings)) ?? this.message);
    this.#isClean = true;
    return this.message;
  }
}

/** What the choice of a class needs to know about the rules for classes. */
export interface ClassLookup {
  /** Whether the user has a rule for this name. */
  states(name: string): boolean;
  counts(errorClass: string): boolean;
  ignores(errorClass: string): boolean;
}

/** What the program or an adapter says about a failure. */
export interface Stated {
  readonly errorClass?: string | undefined;
  readonly retryAfter?: number | undefined;
  /** The error is no thrown value, but a reason that the program or an adapter has written. */
  readonly isReason?: boolean;
  /** The program itself has declared the call a failure. */
  readonly isStated?: boolean | undefined;
  /** An adapter has taken the class from this response, which has the facts. */
  readonly response?: object | undefined;
}

/** The choices of the program and the circuit. They replace what the client finds in an error. */
export interface Choices extends Stated {
  readonly reason?: string | undefined;
  readonly isTimeout?: boolean;
  readonly rules?: ClassLookup;
  /** The reason has the error's type and facts, and nothing of its text. */
  readonly typeOnly?: boolean;
  /** The cluster wants the durations of failures, so facts that repeat the class stay. */
  readonly isTimed?: boolean | undefined;
  readonly isAdaptive?: boolean;
}

/** Describes anything that can be thrown. The function itself never throws. */
export function describeError(error: unknown, choices: Choices = {}): Failure {
  const { reason, rules } = choices;
  const found = findingsOf(error);
  const ownClass = (choices.isTimeout ? TIMEOUT : found.errorClass) ?? "";
  const derived = choices.errorClass ?? ownClass;
  // A rule that ignores the derived class wins over one for the type.
  const names = choices.errorClass === undefined && !rules?.ignores(derived) ? found.names : undefined;
  const errorClass = names?.find((name) => rules?.states(name)) ?? className(derived);
  const retryAfter = choices.retryAfter ?? found.retryAfter ?? 0;
  const text = reason ?? textOf(error);
  const needsType = reason === undefined && choices.typeOnly;
  return new Failure(
    text.length > LARGE_TEXT ? startOf(text) : text,
    reason === undefined ? found : undefined,
    errorClass,
    retryAfter > 0 ? boundRetryAfter(retryAfter) : undefined,
    derived === TIMEOUT,
    factsOf(choices, errorClass, found),
    needsType ? (timeoutReason(error) ?? lazyReason(found, ownClass, errorClass)) : undefined,
  );
}

/** A closure inside `describeError` would keep the error alive. */
function lazyReason({ chains, type }: Findings, ownClass: string, errorClass: string): () => string {
  return () => typeReasonOf(chains, type, ownClass) || errorClass || "error";
}

/** The client's own timeout keeps its text. It is rebuilt, as a program can amend a message. */
function timeoutReason(error: unknown): string | undefined {
  const limit: unknown = attempt(() => error instanceof TimeoutError && error.timeout);
  return typeof limit === "number" ? `TimeoutError: timed out after ${limit} ms` : undefined;
}

/** The error's name and message, and the message of its cause: fetch only says "fetch failed". */
function textOf(error: unknown): string {
  if (typeof error === "string") return error;
  try {
    const chain = chainOf(error);
    const [thrown = {}, cause] = chain;
    const parts = [thrown.name, messageOf(error).trimStart(), cause && messageOf(get(thrown, "cause"))];
    return withoutStatement(joined(parts), chain);
  } catch {
    // A getter has thrown.
    return messageOf(error);
  }
}

/** What replaces the message. SDKs put a response's body into it, and databases quote values. */
function answerIn({ label, statusOfBody, chains }: Findings): string | undefined {
  const answer = statusOfBody ? `HTTP status ${statusOfBody}` : clientErrorIn(chains);
  return answer === undefined ? undefined : joined([label, answer]);
}

/** Joins the distinct texts. Unlike `join`, a template copies none of them. */
function joined(parts: unknown[]): string {
  let text = "";
  parts.forEach((part, index) => {
    if (isText(part) && parts.indexOf(part) === index) text = text ? `${text}: ${part}` : part;
  });
  return text;
}

function factsOf(choices: Choices, errorClass: string, found: Findings): Facts | undefined {
  const { response, isTimeout, retryAfter = 0, isTimed } = choices;
  if (errorClass === TIMEOUT) return isTimed ? { timeout: true } : undefined;
  // Facts must not overrule a class that the program has chosen.
  if (choices.errorClass !== undefined && !response) return undefined;
  let facts = isTimeout ? { timeout: true } : (response ? findingsOf(response) : found).facts;
  if (retryAfter > 0) {
    const timed = (each: Facts): Facts => ({ retry_after_ms: boundRetryAfter(retryAfter), ...each });
    facts = facts.members ? { members: facts.members.map(timed) } : timed(facts);
  }
  // Only its facts tell a client error from a failure that the program has stated.
  if (isClientError(facts)) {
    const isExempt =
      !choices.isStated || (choices.isAdaptive && facts.status !== 401 && facts.status !== 403);
    return isExempt ? facts : undefined;
  }
  const [only, second] = Object.keys(facts);
  if (second) return facts;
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

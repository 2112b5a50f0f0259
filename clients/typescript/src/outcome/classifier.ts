/**
 * Applies the rules of the program to the error of a call: "Errors that are ignored" in
 * docs/internals/protocol.md.
 */

import { isPromise } from "node:util/types";

import { attempt, messageOf, RejectedError } from "../base/errors.js";
import { checkFailureOptions, checkFunctions, type FailureOptions } from "../base/hooks.js";
import type { Log } from "../base/log.js";
import type { Settings } from "../base/settings.js";
import { errorSource, type ErrorSource, chainOf, inspect, speaksOfAbort } from "./error-source.js";
import { type ClassLookup, describeError, type Failure } from "./failure.js";

/** `aborted` is a cancellation by an `AbortError`, to which no filter applies. */
export type Classification = "success" | "failure" | "ignored" | "cancelled" | "aborted";

type Filter = (error: unknown, ...args: unknown[]) => unknown;

export interface ClassifierOptions extends FailureOptions {
  errorFilter?: Filter | undefined;
  ignore?: Filter | undefined;
}

/** What is known about a call besides its error. */
export interface Circumstances {
  readonly args: unknown[];
  readonly signal: AbortSignal | undefined;
  /** The signal had aborted when the call began. */
  readonly tooLate: boolean;
  /** The signal is an option of the call, so it explains any error after its abort. */
  readonly obeysSignal: boolean;
  /** The caller has made a mistake that the error does not show. */
  readonly mistaken?: boolean;
}

/** What the program or an adapter says about a failure. */
export interface Stated {
  readonly errorClass?: string | undefined;
  readonly retryAfter?: number | undefined;
  /** The error is no thrown value, but a reason that the program or an adapter has written. */
  readonly isReason?: boolean;
  /** The program itself has declared the call a failure. */
  readonly isStated?: boolean;
  /** An adapter has taken the class from this response, which has the facts. */
  readonly response?: object;
}

/** What the receiver of a failure wants to know about it. */
export interface Demands {
  readonly rules: ClassLookup;
  /** The receiver wants the durations of failures. */
  readonly isTimed: boolean;
  readonly isAdaptive: boolean;
}

/** No method throws, whatever the error or the functions of the program do. */
export class Classifier {
  private readonly options: ClassifierOptions;

  /** Throws a `ConfigError` for an option of the wrong kind. `options` precede the settings. */
  constructor(options: ClassifierOptions) {
    const { errorFilter, ignore } = options;
    checkFunctions({ errorFilter, ignore });
    this.options = { ...checkFailureOptions(options), errorFilter, ignore };
  }

  /**
   * After so many milliseconds, a cancelled call is a failure. Undefined if the program sets none.
   */
  dropLimit(settings: Settings): number | undefined {
    return this.options.dropLimit ?? settings.failures.dropLimit;
  }

  /**
   * `source` is the result of `sourceOfCallError`. `hasOtherSuccess` says whether another call has
   * succeeded while this one ran.
   */
  classify(
    error: unknown,
    source: ErrorSource,
    { args, tooLate }: Circumstances,
    log: Log,
    hasOtherSuccess: () => boolean,
  ): Classification {
    if (source === "cancelled" && attempt(() => inspect(error).name === "AbortError")) return "aborted";
    const filtered = this.filter(error, args, log);
    if (filtered) return filtered;
    if (source === "cancelled") return "cancelled";
    // A success meanwhile shows that the slots of a pool are held by calls that get answers.
    if (source === "pool" && hasOtherSuccess()) return "ignored";
    return source === "caller" || (source === "timeout" && tooLate) ? "ignored" : "failure";
  }

  /** Gives an error that is a failure its reason, class and facts. */
  describe(
    error: unknown,
    source: ErrorSource | undefined,
    stated: Stated,
    settings: Settings,
    demands: Demands,
  ): Failure {
    const choose = (name: "reason" | "classify"): string | undefined => {
      const chooser = this.options[name] ?? settings.failures[name];
      const choice = chooser && settings.log.guard(name, () => chooser(error));
      return typeof choice === "string" || typeof choice === "number" ? String(choice) : undefined;
    };
    const [reason, errorClass] = [choose("reason"), stated.errorClass ?? choose("classify")];
    const evidence = errorClass === undefined ? error : stated.response;
    return describeError(error, {
      reason,
      errorClass,
      evidence,
      isStated: stated.isStated,
      isAdaptive: demands.isAdaptive,
      isTimed: demands.isTimed,
      isTimeout: source === "timeout",
      rules: demands.rules,
      retryAfter: stated.retryAfter,
      typeOnly: settings.reasons === "type" && !stated.isReason,
    });
  }

  private filter(error: unknown, args: unknown[], log: Log): "success" | "ignored" | undefined {
    try {
      if (error instanceof RejectedError || holds(this.options.ignore, error, args)) return "ignored";
      if (holds(this.options.errorFilter, error, args)) return "success";
    } catch (trouble) {
      log.warn("an error counts as a failure, as its filter failed", messageOf(trouble));
    }
    return undefined;
  }
}

/** The source of a call's error. An abort of the caller's signal can explain the error. */
export function sourceOfCallError(
  error: unknown,
  { signal, obeysSignal, mistaken }: Circumstances,
): ErrorSource {
  const source = mistaken ? "caller" : findErrorSource(error, signal);
  if (source === "dependency" && signal?.aborted && (obeysSignal || attempt(() => speaksOfAbort(error)))) {
    return findErrorSource(signal.reason, signal);
  }
  return source;
}

export function isCausedBy(error: unknown, cause: unknown): boolean {
  return error === cause || !!attempt(() => chainOf(error).some((link) => link === cause));
}

export function findErrorSource(error: unknown, signal?: AbortSignal): ErrorSource {
  return attempt(() => errorSource(error, signal)) ?? "dependency";
}

function holds(filter: Filter | undefined, error: unknown, args: unknown[]): boolean {
  const answer = filter?.(error, ...args);
  if (!isPromise(answer)) return !!answer;
  // A promise is truthy, so each error would pass.
  answer.catch(() => undefined);
  throw new TypeError("a filter must not be async");
}

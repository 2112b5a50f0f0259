/**
 * Applies the rules of the program to the error of a call: "Errors that are ignored" in
 * docs/internals/protocol.md.
 */

import { isPromise } from "node:util/types";

import { attempt, messageOf, RejectedError } from "../base/errors.js";
import { checkFailureOptions, checkFunctions, type FailureOptions } from "../base/hooks.js";
import type { Settings } from "../base/settings.js";
import { type ErrorSource, inspect } from "./error-source.js";
import { type ClassLookup, describeError, type Failure, type Stated } from "./failure.js";

/** `aborted` is a cancellation by an `AbortError`, to which no filter applies. */
export type Classification = "success" | "failure" | "ignored" | "cancelled" | "aborted";

type Filter = (error: unknown, ...args: unknown[]) => unknown;

export interface ClassifierOptions extends FailureOptions {
  errorFilter?: Filter | undefined;
  ignore?: Filter | undefined;
}

/** What the judgement of a failure or a response needs to know about its circuit. */
export interface CircuitRules {
  readonly view: { readonly classes: ClassLookup };
  /** With `load`, the cluster wants the durations of calls, as for an adaptive circuit. */
  readonly report: { readonly load?: boolean };
  readonly isAdaptive: boolean;
}

/** No method throws, whatever the error or the functions of the program do. */
export class Classifier {
  /** After so many milliseconds, a cancelled call is a failure. */
  readonly dropLimit: number | undefined;
  private readonly options: ClassifierOptions;

  /** Throws a `ConfigError` for an option of the wrong kind. `options` precede the settings. */
  constructor(
    options: ClassifierOptions,
    private readonly settings: Settings,
  ) {
    const { errorFilter, ignore } = options;
    checkFunctions({ errorFilter, ignore });
    this.options = { ...checkFailureOptions(options), errorFilter, ignore };
    this.dropLimit = options.dropLimit ?? settings.failures.dropLimit;
  }

  /** `args` are the arguments of the call, which the filters get. */
  classify(error: unknown, source: ErrorSource, args: unknown[]): Classification {
    if (source === "cancelled" && attempt(() => inspect(error).name === "AbortError")) return "aborted";
    try {
      if (error instanceof RejectedError || holds(this.options.ignore, error, args)) return "ignored";
      if (holds(this.options.errorFilter, error, args)) return "success";
    } catch (trouble) {
      this.settings.log.warn("an error counts as a failure, as its filter failed", messageOf(trouble));
    }
    return source === "cancelled" ? source : source === "caller" ? "ignored" : "failure";
  }

  /** Gives an error that is a failure its reason, class and facts. */
  describe(error: unknown, source: ErrorSource | undefined, stated: Stated, circuit: CircuitRules): Failure {
    return describeError(error, {
      reason: this.choose("reason", error),
      errorClass: stated.errorClass ?? this.choose("classify", error),
      retryAfter: stated.retryAfter,
      response: stated.response,
      isStated: stated.isStated,
      isTimeout: source === "timeout",
      rules: circuit.view.classes,
      typeOnly: this.settings.reasons === "type" && !stated.isReason,
      isTimed: circuit.report.load,
      isAdaptive: circuit.isAdaptive,
    });
  }

  private choose(name: "reason" | "classify", error: unknown): string | undefined {
    const chooser = this.options[name] ?? this.settings.failures[name];
    const choice = chooser && this.settings.log.guard(name, chooser, error);
    return typeof choice === "string" || typeof choice === "number" ? String(choice) : undefined;
  }
}

function holds(filter: Filter | undefined, error: unknown, args: unknown[]): boolean {
  const answer = filter?.(error, ...args);
  if (!isPromise(answer)) return !!answer;
  // A promise is truthy, so each error would pass.
  answer.catch(() => undefined);
  throw new TypeError("a filter must not be async");
}

/** Turns the end of a call into its outcome, by the options of its circuit and its client. */

import { isPromise } from "node:util/types";

import { blame, type Blame, chainOf, inspect, isAbort, isFromBlockingCall, speaksOfAbort } from "./blame.js";
import { attempt, messageOf, RejectedError } from "./errors.js";
import { describeError, type Failure } from "./failure.js";
import type { Gate } from "./gate/gate.js";
import type { Ticket } from "./gate/ticket.js";
import {
  checkFailureOptions,
  checkFunctions,
  type CircuitName,
  type FailureOptions,
  type Outcome,
} from "./hooks.js";
import { labelOf } from "./wire.js";

/** What the caller does after an error. Only `failure` and `ignored` get the fallback. */
export type Verdict = "success" | "failure" | "ignored" | "aborted";

type Filter = (error: unknown, ...args: unknown[]) => unknown;

export interface JudgeOptions extends FailureOptions {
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
  /** An adapter has taken the class from this response, which has the facts. */
  readonly response?: object;
}

/** No method throws, whatever the error or the functions of the program do. */
export class Judge {
  private readonly options: JudgeOptions;

  constructor(
    private readonly circuit: CircuitName,
    options: JudgeOptions,
  ) {
    const { errorFilter, ignore } = options;
    checkFunctions({ errorFilter, ignore });
    this.options = { ...checkFailureOptions(options), errorFilter, ignore };
  }

  /** Records the end of a call, and tells the hook. */
  end(gate: Gate, ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    if (ticket.canShare) gate.admission.nesting.end();
    const recorded = gate.recorder.end(ticket, outcome);
    if (ticket.slotOwner && recorded === "failure") ticket.slotOwner.innerFailures++;
    if (ticket.probes) {
      ticket.probes.onEnd(ticket, recorded);
      gate.state.changed();
    }
    this.tell(gate, recorded, ticket.endedAt - ticket.began);
    return recorded;
  }

  tell({ context }: Gate, outcome: Outcome, duration: number): void {
    const { onCall } = context.settings;
    if (onCall) context.log.guard("onCall", () => onCall(this.circuit, outcome, duration));
  }

  fail(gate: Gate, ticket: Ticket, error: unknown, stated: Stated): Outcome {
    if (learnFromProbe(gate, ticket, error)) return this.end(gate, ticket, "ignored");
    const failure = this.describe(gate, error, stated.errorClass ? undefined : findBlame(error), stated);
    return this.end(gate, ticket, failure);
  }

  cancel(gate: Gate, ticket: Ticket): Outcome {
    const { settings, clock } = gate.context;
    ticket.probes?.onCancelled(ticket, clock.now());
    const limit = this.options.dropLimit ?? settings.failures.dropLimit ?? Infinity;
    if (clock.now() - ticket.began < limit) return this.end(gate, ticket, "ignored");
    const reason = `cancelled after the drop limit of ${limit} ms`;
    return this.end(
      gate,
      ticket,
      describeError(reason, { isTimeout: true, isTimed: gate.state.report.load }),
    );
  }

  /** Counts a call whose function has thrown. */
  endWithError(gate: Gate, ticket: Ticket, error: unknown, circumstances: Circumstances): Verdict {
    const { args, signal, tooLate, obeysSignal, mistaken } = circumstances;
    learnFromProbe(gate, ticket, error, signal);
    let found = mistaken ? "caller" : findBlame(error, signal);
    if (found === "dependency" && signal?.aborted && (obeysSignal || attempt(() => speaksOfAbort(error)))) {
      found = findBlame(signal.reason, signal);
    }
    // A timeout is what a stall by others causes. Other errors follow the call's own blocking.
    if (found !== "timeout" || attempt(() => isFromBlockingCall(error))) gate.recorder.excuseBlocking(ticket);
    if (found === "cancelled" && attempt(() => inspect(error).name === "AbortError")) {
      this.cancel(gate, ticket);
      return "aborted";
    }
    const filtered = this.filter(gate, error, args);
    if (filtered) {
      this.end(gate, ticket, filtered);
      return filtered;
    }
    if (found === "cancelled") return this.cancel(gate, ticket) === "failure" ? "failure" : "ignored";
    // A success meanwhile shows that the places of a pool are held by calls that get answers.
    if (found === "pool" && gate.recorder.successes > ticket.successesBefore) found = "caller";
    if (found === "caller" || (found === "timeout" && tooLate)) {
      this.end(gate, ticket, "ignored");
      return "ignored";
    }
    this.end(gate, ticket, this.describe(gate, error, found));
    return "failure";
  }

  private filter(gate: Gate, error: unknown, args: unknown[]): "success" | "ignored" | undefined {
    try {
      if (error instanceof RejectedError || holds(this.options.ignore, error, args)) return "ignored";
      if (holds(this.options.errorFilter, error, args)) return "success";
    } catch (trouble) {
      gate.context.log.warn("an error counts as a failure, as its filter failed", messageOf(trouble));
    }
    return undefined;
  }

  private describe(gate: Gate, error: unknown, found: Blame | undefined, stated: Stated = {}): Failure {
    const { settings, log, alone } = gate.context;
    const choose = (name: "reason" | "classify"): string | undefined => {
      const chooser = this.options[name] ?? settings.failures[name];
      const choice = chooser && log.guard(name, () => chooser(error));
      return typeof choice === "string" || typeof choice === "number" ? String(choice) : undefined;
    };
    const [reason, errorClass] = [choose("reason"), stated.errorClass ?? choose("classify")];
    const evidence = errorClass === undefined ? error : stated.response;
    return describeError(error, {
      reason,
      errorClass,
      evidence: alone ? undefined : evidence,
      isTimed: gate.state.report.load,
      isTimeout: found === "timeout",
      rules: gate.view.classes,
      retryAfter: stated.retryAfter,
      typeOnly: settings.reasons === "type",
    });
  }
}

/** Notes what the next probes need. Says whether this one's own circuit has made it fail. */
function learnFromProbe(gate: Gate, ticket: Ticket, error: unknown, signal?: AbortSignal): boolean {
  const { probes } = ticket;
  if (!probes) return false;
  const has = (test: (link: object) => boolean): boolean => !!attempt(() => chainOf(error).some(test));
  const isOwn = has((link) => link instanceof RejectedError && link.circuit === labelOf(gate.name));
  // The reason of an abort is often the rejection of a sibling.
  if (signal?.aborted || has(isAbort)) {
    // A probe that passes its caller's deadline has failed.
    const found = findBlame(signal?.aborted ? signal.reason : error, signal);
    if (found !== "timeout") probes.onCancelled(ticket, gate.context.clock.now());
  } else if (isOwn) probes.hidesInnerCalls = true;
  return isOwn;
}

export function isCausedBy(error: unknown, cause: unknown): boolean {
  return error === cause || !!attempt(() => chainOf(error).some((link) => link === cause));
}

function findBlame(error: unknown, signal?: AbortSignal): Blame {
  return attempt(() => blame(error, signal)) ?? "dependency";
}

function holds(filter: Filter | undefined, error: unknown, args: unknown[]): boolean {
  const answer = filter?.(error, ...args);
  if (!isPromise(answer)) return !!answer;
  // A promise is truthy, so each error would pass.
  answer.catch(() => undefined);
  throw new TypeError("a filter must not be async");
}

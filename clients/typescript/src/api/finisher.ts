/**
 * Ends one admitted call: classifies its result or error, counts the outcome in the circuit's gate,
 * and passes it to the program's hooks.
 */

import type { Gate } from "../admission/gate.js";
import type { Ticket } from "../admission/ticket.js";
import { RejectedError } from "../base/errors.js";
import type { Measurement, Outcome } from "../base/hooks.js";
import type { Classifier } from "../outcome/classifier.js";
import {
  type ErrorSource,
  findErrorSource,
  hasCause,
  isAbort,
  isFromBlockingCall,
  speaksOfAbort,
} from "../outcome/error-source.js";
import { describeError, type Failure, type Stated } from "../outcome/failure.js";
import { failedHeadOf, type Judgement, judgeResponse } from "../outcome/response.js";
import { isQuery } from "../outcome/unseen.js";

/** What the caller does after an error. Only `failure` and `ignored` get the fallback. */
export type Verdict = "success" | "failure" | "ignored" | "aborted";

/** How the calls of a circuit or a breaker are judged. */
export interface Rules {
  readonly classifier: Classifier;
  /** The longest wait for an item of a stream, or `Infinity`. */
  readonly streamTimeout: number;
  /**
   * As in opossum, each error is a failure that the program has stated. The caller's signal is only
   * an argument of the action, so it neither ends a wait nor explains an unknown error.
   */
  readonly isOfBreaker: boolean;
  /** Whether the error that ends the call is the caller's own, whatever it looks like. */
  readonly isMistake?: (() => boolean) | undefined;
}

/** Only the first end counts. No method throws, whatever an error or a hook does. */
export class Finisher {
  /** OpenTelemetry remembers the span now, because the call can end in another context. */
  private readonly measure: Measurement | undefined;

  constructor(
    readonly gate: Gate,
    readonly ticket: Ticket,
    readonly rules: Rules,
    private readonly args: unknown[] = [],
    /** The caller's signal. */
    readonly signal?: AbortSignal,
  ) {
    this.measure = gate.context.settings.telemetry?.begin(gate.circuit);
  }

  /** Records the end of the call, and returns the outcome as which it has counted. */
  end(outcome: "success" | "ignored" | Failure): Outcome | undefined {
    const { gate, ticket } = this;
    if (!ticket.running) return undefined;
    const recorded = gate.end(ticket, outcome);
    tell(gate, this.measure, recorded, ticket.endedAt - ticket.began);
    return recorded;
  }

  /** Counts a call whose function has returned. A response or a query need not be a success. */
  endWithResult(result: unknown): void {
    const { gate, ticket } = this;
    if (typeof result !== "object" || result === null) return void this.end("success");
    if (isQuery(result)) return void this.end(gate.recorder.outcomeOfQuery(ticket));
    const head = failedHeadOf(result);
    this.endAs(head && judgeResponse(head, gate.state));
  }

  /** Counts a call by the judgement of its response. */
  endAs(judgement: Judgement): void {
    if (typeof judgement === "object") return this.fail(judgement.text, judgement);
    if (typeof judgement === "number") this.ticket.clientError = judgement;
    this.end(judgement === "ignored" ? judgement : "success");
  }

  /** Counts a call that the program or an adapter has declared a failure. */
  fail(error: unknown, stated: Stated): void {
    const { gate, ticket, rules } = this;
    if (!ticket.running) return;
    if (this.learnFromProbe(error, undefined)) return void this.end("ignored");
    const source = stated.errorClass ? undefined : findErrorSource(error);
    const all = {
      ...stated,
      isStated: rules.isOfBreaker || stated.isStated,
      isReason: typeof error === "string",
    };
    this.end(rules.classifier.describe(error, source, all, gate.state));
  }

  /** Counts a call whose caller has given up. */
  cancel(): Outcome | undefined {
    const { gate, ticket } = this;
    const now = gate.context.clock.now();
    if (ticket.running) ticket.probes?.onCancelled(ticket, now);
    // A reader may leave a stream at any time.
    const limit = ticket.items ? undefined : this.rules.classifier.dropLimit;
    ticket.isAbandoned = limit === undefined;
    if (limit === undefined || now - ticket.began < limit) return this.end("ignored");
    const reason = `cancelled after the drop limit of ${limit} ms`;
    return this.end(describeError(reason, { isTimeout: true, isTimed: gate.state.report.load }));
  }

  /**
   * Counts a call whose function has thrown. With `tooLate`, the caller's deadline had passed
   * before the work began. With `mistaken`, the caller has made a mistake that the error does not
   * show.
   */
  endWithError(error: unknown, tooLate: boolean, mistaken = !!this.rules.isMistake?.()): Verdict {
    const { ticket } = this;
    const { recorder, state } = this.gate;
    const { classifier, isOfBreaker: isStated } = this.rules;
    this.learnFromProbe(error, this.signal);
    const source = mistaken ? "caller" : this.sourceOf(error);
    // A stall by other code causes timeouts. Before other errors, the call itself has blocked.
    if (source !== "timeout" || hasCause(error, isFromBlockingCall)) recorder.excuseBlocking(ticket);
    // A success meanwhile shows that the slots of a pool are held by calls that get answers.
    const isExcused =
      source === "pool" ? recorder.successes > ticket.successesBefore : source === "timeout" && tooLate;
    const kind = classifier.classify(error, isExcused ? "caller" : source, this.args);
    if (kind === "cancelled") return this.cancel() === "failure" ? "failure" : "ignored";
    if (kind === "aborted") this.cancel();
    else this.end(kind === "failure" ? classifier.describe(error, source, { isStated }, state) : kind);
    return kind;
  }

  /** An abort of the caller's signal can explain an error that looks like the dependency's. */
  private sourceOf(error: unknown): ErrorSource {
    const { signal, rules } = this;
    const source = findErrorSource(error, signal);
    if (source !== "dependency" || !signal?.aborted) return source;
    return !rules.isOfBreaker || speaksOfAbort(error) ? findErrorSource(signal.reason, signal) : source;
  }

  /** Notes what the next probes need. Says whether its own circuit made this probe fail. */
  private learnFromProbe(error: unknown, signal: AbortSignal | undefined): boolean {
    const { gate, ticket } = this;
    const { probes } = ticket;
    if (!probes) return false;
    const isOwn = hasCause(error, (link) => link instanceof RejectedError && link.circuit === gate.label);
    // The reason of an abort is often the rejection of a sibling.
    if (signal?.aborted || hasCause(error, isAbort)) {
      // A probe that passes its caller's deadline has failed.
      const source = findErrorSource(signal?.aborted ? signal.reason : error, signal);
      if (source !== "timeout") probes.onCancelled(ticket, gate.context.clock.now());
    } else if (isOwn) probes.hidesInnerCalls = true;
    return isOwn;
  }
}

/** Tells the hooks of a rejection. */
export function tellRejection(gate: Gate, error: RejectedError): void {
  const measure = gate.context.settings.telemetry?.begin(gate.circuit);
  tell(gate, measure, "rejected", 0, error.sheddingCause ?? error.rejectionCause);
}

function tell(
  gate: Gate,
  measure: Measurement | undefined,
  outcome: Outcome,
  took: number,
  cause?: string,
): void {
  const { onCall, log } = gate.context.settings;
  if (measure) log.guard("OpenTelemetry", measure, outcome, took, cause);
  if (onCall) log.guard("onCall", onCall, gate.circuit, outcome, took);
}

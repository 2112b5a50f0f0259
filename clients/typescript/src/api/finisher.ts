/**
 * Ends the calls of one circuit: classifies each result or error, counts the outcome in the
 * circuit's gate, and passes it to the program's hook.
 */

import type { Gate } from "../admission/gate.js";
import type { Ticket } from "../admission/ticket.js";
import { attempt, RejectedError } from "../base/errors.js";
import type { CircuitName, Measurement, Outcome } from "../base/hooks.js";
import { type ErrorSource, chainOf, isAbort, isFromBlockingCall } from "../outcome/error-source.js";
import {
  sourceOfCallError,
  type Circumstances,
  type Classifier,
  findErrorSource,
  type Stated,
} from "../outcome/classifier.js";
import { describeError, type Failure } from "../outcome/failure.js";
import { failedHeadOf, type Judgement, judgeResponse } from "../outcome/response.js";
import { isQuery } from "../outcome/unseen.js";

/** What the caller does after an error. Only `failure` and `ignored` get the fallback. */
export type Verdict = "success" | "failure" | "ignored" | "aborted";

/** No method throws, whatever the error or the functions of the program do. */
export class Finisher {
  constructor(
    private readonly circuit: CircuitName,
    private readonly classifier: Classifier,
    /** As in opossum, each error counts as a failure that the program has stated. */
    private readonly isOfBreaker = false,
  ) {}

  /** The same finisher for a `CircuitBreaker`. */
  forBreaker(): Finisher {
    return new Finisher(this.circuit, this.classifier, true);
  }

  /** Lets OpenTelemetry remember the span of an admitted call, which can end in another context. */
  begin(gate: Gate, ticket: Ticket): void {
    ticket.measure = gate.context.settings.telemetry?.begin(this.circuit);
  }

  /** Tells the hooks of a rejection. */
  reject(gate: Gate, error: RejectedError): void {
    const measure = gate.context.settings.telemetry?.begin(this.circuit);
    this.tell(gate, measure, "rejected", 0, error.sheddingCause ?? error.rejectionCause);
  }

  /** Records the end of a call, and tells the hook. */
  end(gate: Gate, ticket: Ticket, outcome: "success" | "ignored" | Failure): Outcome {
    const recorded = gate.end(ticket, outcome);
    this.tell(gate, ticket.measure, recorded, ticket.endedAt - ticket.began);
    return recorded;
  }

  /** Counts a call whose function has returned. A response or a query can be no success. */
  endWithResult(gate: Gate, ticket: Ticket, result: unknown): Outcome {
    if (typeof result !== "object" || result === null) return this.end(gate, ticket, "success");
    if (isQuery(result)) return this.end(gate, ticket, gate.recorder.outcomeOfQuery(ticket));
    const head = failedHeadOf(result);
    return this.endAs(gate, ticket, head && judgeResponse(head, gate.state));
  }

  /** Counts a call by the judgement of its response. */
  endAs(gate: Gate, ticket: Ticket, judgement: Judgement): Outcome {
    if (judgement === "ignored") return this.end(gate, ticket, judgement);
    if (typeof judgement === "object") return this.fail(gate, ticket, judgement.text, judgement);
    ticket.clientError = judgement;
    return this.end(gate, ticket, "success");
  }

  /** Counts a call that the program or an adapter has declared a failure. */
  fail(gate: Gate, ticket: Ticket, error: unknown, stated: Stated): Outcome {
    if (learnFromProbe(gate, ticket, error)) return this.end(gate, ticket, "ignored");
    const source = stated.errorClass ? undefined : findErrorSource(error);
    const failure = this.describe(gate, error, source, { ...stated, isReason: typeof error === "string" });
    return this.end(gate, ticket, failure);
  }

  /** Counts a call whose caller has given up. */
  cancel(gate: Gate, ticket: Ticket): Outcome {
    const { settings, clock } = gate.context;
    const now = clock.now();
    ticket.probes?.onCancelled(ticket, now);
    // A reader may leave a stream at any time.
    const limit = ticket.items ? undefined : this.classifier.dropLimit(settings);
    ticket.isAbandoned = limit === undefined;
    if (limit === undefined || now - ticket.began < limit) return this.end(gate, ticket, "ignored");
    const reason = `cancelled after the drop limit of ${limit} ms`;
    return this.end(
      gate,
      ticket,
      describeError(reason, { isTimeout: true, isTimed: gate.state.report.load }),
    );
  }

  /** Counts a call whose function has thrown. */
  endWithError(gate: Gate, ticket: Ticket, error: unknown, circumstances: Circumstances): Verdict {
    const { recorder, context } = gate;
    learnFromProbe(gate, ticket, error, circumstances.signal);
    const source = sourceOfCallError(error, circumstances);
    // A stall by other code causes timeouts. Before other errors, the call itself has blocked.
    if (source !== "timeout" || attempt(() => isFromBlockingCall(error))) recorder.excuseBlocking(ticket);
    const hasOtherSuccess = (): boolean => recorder.successes > ticket.successesBefore;
    const kind = this.classifier.classify(
      error,
      source,
      circumstances,
      context.settings.log,
      hasOtherSuccess,
    );
    if (kind === "cancelled") return this.cancel(gate, ticket) === "failure" ? "failure" : "ignored";
    if (kind === "aborted") this.cancel(gate, ticket);
    else this.end(gate, ticket, kind === "failure" ? this.describe(gate, error, source) : kind);
    return kind;
  }

  private tell(
    gate: Gate,
    measure: Measurement | undefined,
    outcome: Outcome,
    duration: number,
    cause?: string,
  ): void {
    const { onCall, log } = gate.context.settings;
    if (measure) log.guard("OpenTelemetry", () => measure(outcome, duration, cause));
    if (onCall) log.guard("onCall", () => onCall(this.circuit, outcome, duration));
  }

  private describe(
    gate: Gate,
    error: unknown,
    source: ErrorSource | undefined,
    stated: Stated = {},
  ): Failure {
    const { settings } = gate.context;
    const demands = {
      rules: gate.view.classes,
      isTimed: gate.state.report.load,
      isAdaptive: gate.state.isAdaptive,
    };
    return this.classifier.describe(
      error,
      source,
      this.isOfBreaker ? { ...stated, isStated: true } : stated,
      settings,
      demands,
    );
  }
}

/** Notes what the next probes need. Says whether its own circuit made this probe fail. */
function learnFromProbe(gate: Gate, ticket: Ticket, error: unknown, signal?: AbortSignal): boolean {
  const { probes } = ticket;
  if (!probes) return false;
  const has = (test: (link: object) => boolean): boolean => !!attempt(() => chainOf(error).some(test));
  const isOwn = has((link) => link instanceof RejectedError && link.circuit === gate.label);
  // The reason of an abort is often the rejection of a sibling.
  if (signal?.aborted || has(isAbort)) {
    // A probe that passes its caller's deadline has failed.
    const source = findErrorSource(signal?.aborted ? signal.reason : error, signal);
    if (source !== "timeout") probes.onCancelled(ticket, gate.context.clock.now());
  } else if (isOwn) probes.hidesInnerCalls = true;
  return isOwn;
}

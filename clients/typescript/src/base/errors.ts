/** The errors of the package. */

import { get } from "./fields.js";

export type State = "closed" | "open" | "half_open";

const NOT_APPLIED = new Set([
  "NOT_CONNECTED",
  "NO_LEADER",
  "NO_ROOM",
  "OVERLOADED",
  "STOPPING",
  "TOO_MANY_SESSIONS",
]);

/** The base of all errors of this package. */
export abstract class BramaError extends Error {
  abstract readonly code: string;
}

/** A setting, a name or a policy is invalid. */
export class ConfigError extends BramaError {
  override readonly name = "ConfigError";
  readonly code = "ECONFIG";
}

/** How a circuit is doing, whatever its policy is. Open, half-open and stopped are all `down`. */
export type Condition = "healthy" | "failing" | "limited" | "down" | "forced";

/** What has stopped a call: see docs/operate/troubleshooting.md. */
export type RejectionCause =
  "open" | "half_open" | "forced" | "suspended" | "shedding" | "ramp" | "hold" | "offline" | "unanswered";

/** Why an adaptive circuit sheds calls. `yielding`: this service gives way to the others. */
export type SheddingCause = "outage" | "overload" | "quota" | "yielding";

const EXPLANATIONS: Partial<Record<RejectionCause, string>> = {
  open: "its calls have failed, or somebody has opened it",
  half_open: "it admits only probes",
  forced: "an operator has forced the circuit open",
  suspended: "the cluster has suspended this client, because its calls fail",
  ramp: "the circuit has just closed, and allows only a part of the calls",
  hold: "the calls of this client have failed, and the cluster has not answered yet",
  offline: "this client decides without the cluster",
  unanswered:
    "the last calls of this client were cancelled after the same wait, without an answer; " +
    "if they are long polls, exempt the circuit with `brama mode NAME forced_closed`",
};

/** The circuit did not admit a call, so it was not made. It has no stack trace. */
export class RejectedError extends BramaError {
  override readonly name = "RejectedError";
  readonly code = "EOPENBREAKER";
  readonly rejectionCause: RejectionCause;

  constructor(
    readonly circuit: string,
    readonly state: State = "open",
    /** The reason is mostly the last failure, perhaps of another program. The message omits it. */
    readonly reason?: string,
    /** The milliseconds until a retry. Undefined if only an operator ends the rejections. */
    readonly retryAfter?: number,
    /** The message names the cause instead of the state. */
    cause?: RejectionCause,
    /** The cluster's explanation, which replaces the usual one in the message. */
    explanation = cause === "shedding" ? reason : undefined,
    /** Set if `rejectionCause` is `shedding`, unless the nodes are older than 0.15.0. */
    readonly sheddingCause?: SheddingCause,
  ) {
    const why = cause && explain(cause, explanation);
    super(`the circuit ${circuit} (${cause ?? state}) rejected the call${why ? `: ${why}` : ""}`);
    this.rejectionCause = cause ?? (state === "half_open" ? state : "open");
  }
}

/** @internal Explains a cause. The cluster writes `explanation`, so it has no private data. */
export function explain(cause: RejectionCause, explanation: string | undefined): string | undefined {
  return explanation ?? EXPLANATIONS[cause];
}

/** A call has passed its `timeout` or its `streamTimeout`, in milliseconds. */
export class TimeoutError extends BramaError {
  override readonly name = "TimeoutError";
  readonly code = "ETIMEDOUT";

  constructor(readonly timeout: number) {
    super(`timed out after ${timeout} ms`);
  }
}

/** The cluster refused a request or did not answer. A guarded call never throws this. */
export class ClusterError extends BramaError {
  override readonly name = "ClusterError";
  readonly code = "ECLUSTER";

  constructor(
    message: string,
    /** A reason of errors.proto, or `NOT_CONNECTED`. */
    readonly reason = "OUTCOME_UNKNOWN",
    /** The HTTP status, or 0 without one. */
    readonly status = 0,
    cause?: unknown,
  ) {
    super(message, cause === undefined ? {} : { cause });
  }

  /** Whether the request can have had its effect. */
  get maybeApplied(): boolean {
    return !NOT_APPLIED.has(this.reason) && !(this.status >= 300 && this.status < 500);
  }

  /** Whether the same request can succeed later or on another node. */
  get temporary(): boolean {
    return this.maybeApplied || NOT_APPLIED.has(this.reason) || [401, 408, 429].includes(this.status);
  }
}

/** @internal Any other error in the handling of a response means that the response is invalid. */
export function asClusterError(error: unknown): ClusterError {
  if (error instanceof ClusterError) return error;
  return new ClusterError(`invalid response: ${messageOf(error)}`, "OUTCOME_UNKNOWN", 0, error);
}

/** @internal The text of anything that can be thrown. */
export function messageOf(error: unknown): string {
  try {
    const thrown = Object(error) as { message?: unknown; code?: unknown };
    const message = get(thrown, "message");
    if (typeof message === "string" && message) return message;
    const code = get(thrown, "code");
    return typeof code === "string" && code ? code : String(error);
  } catch {
    return "an error without a text";
  }
}

/** @internal Returns undefined if `read` throws, as the getter of a foreign error can. */
export function attempt<T>(read: () => T): T | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}

/** @internal Throws a `ConfigError` for a misspelt option, which would have no effect. */
export function refuseUnknown(options: object, known: readonly string[], owner: string): void {
  const unknown = Object.keys(options).find((key) => !known.includes(key));
  if (unknown !== undefined) {
    throw new ConfigError(`${owner} has no option ${unknown}. Its options are ${known.join(", ")}`);
  }
}

/** @internal */
export function checkNumber(name: string, value: unknown, least: number, most: number): number {
  if (typeof value === "number" && value >= least && value <= most) return value;
  const given = typeof value === "string" ? `the text ${JSON.stringify(value)}` : messageOf(value);
  throw new ConfigError(`${name} must be a number from ${least} to ${most}, not ${given}`);
}

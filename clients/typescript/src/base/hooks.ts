/** The options that a client has for all its circuits, and that a circuit can replace. */

import { checkNumber, ConfigError } from "./errors.js";

export type Outcome = "success" | "failure" | "ignored" | "rejected";

export interface CircuitName {
  readonly name: string;
  readonly scope: string | undefined;
}

/** @internal Takes the end of one call. `cause` is that of a rejection. */
export type Measurement = (outcome: Outcome, duration: number, cause?: string) => void;

/** @internal What opentelemetry.ts adds to a client. */
export interface Telemetry {
  /** Runs in the caller's async context, when its call is admitted or rejected. */
  begin(circuit: CircuitName): Measurement;
  onConnectivity(online: boolean): void;
}

/** How failures are described. If a function throws, the client logs that and uses its default. */
export interface FailureOptions {
  /** The reason that the fleet reads for a failure. It still loses its secrets. */
  reason?: ((error: unknown) => string | undefined) | undefined;
  /** The class of a failure, for `policy.classes`. Undefined: the client derives it. */
  classify?: ((error: unknown) => string | number | undefined) | undefined;
  /**
   * A call that is cancelled after at least so many milliseconds is a failure of the class
   * `timeout`. Default: all cancelled calls are ignored.
   */
  dropLimit?: number | undefined;
}

/** @internal */
export const FAILURE_OPTIONS = ["reason", "classify", "dropLimit"];

/** @internal Throws a `ConfigError` for a value of the wrong kind. */
export function checkFailureOptions({ reason, classify, dropLimit }: FailureOptions): FailureOptions {
  checkFunctions({ reason, classify });
  if (dropLimit !== undefined) checkNumber("dropLimit", dropLimit, 0, Infinity);
  return { reason, classify, dropLimit };
}

/** @internal */
export function checkFunctions(options: Record<string, unknown>): void {
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined && typeof value !== "function")
      throw new ConfigError(`${name} must be a function`);
  }
}

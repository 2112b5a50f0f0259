/** A call that the program ends itself. */

import type { Finisher } from "./api/finisher.js";

export interface FailureDetails {
  /** The class of the failure. It replaces the class that the client finds in the error. */
  errorClass?: string | number | undefined;
  /** The milliseconds for which the dependency asks to wait. */
  retryAfter?: number | undefined;
}

/** An admitted call; see `Circuit.acquire`. Only its first end counts. */
export class Call {
  readonly #finisher: Finisher;

  /** @internal */
  constructor(finisher: Finisher) {
    this.#finisher = finisher;
  }

  /**
   * Reports that an item of the call's stream has arrived. The first one sets the call's latency
   * and frees its slot. The call must still be ended.
   */
  item(): void {
    this.#finisher.gate.item(this.#finisher.ticket);
  }

  /** Counts a success. */
  succeed(): void {
    this.#finisher.end("success");
  }

  /** Counts a failure. `reason` is an error, or a text that the whole fleet can read. */
  fail(reason: unknown, { errorClass, retryAfter }: FailureDetails = {}): void {
    this.#finisher.fail(reason, { errorClass: errorClass?.toString(), retryAfter });
  }

  /** @internal Ends the call as a guarded function does that returns `result`. */
  endWith(result: unknown): void {
    this.#finisher.endWithResult(result);
  }

  /** Counts the call as one that says nothing about the dependency. */
  ignore(): void {
    this.#finisher.end("ignored");
  }

  /**
   * The caller has given up. The call is ignored, unless it has hung or has run for `dropLimit`.
   */
  cancel(): void {
    this.#finisher.cancel();
  }
}

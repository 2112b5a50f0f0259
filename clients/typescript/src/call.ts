/** A call that the program ends itself. */

import type { Gate } from "./admission/gate.js";
import type { Ticket } from "./admission/ticket.js";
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
  readonly #gate: Gate;
  readonly #ticket: Ticket;

  /** @internal */
  constructor(finisher: Finisher, gate: Gate, ticket: Ticket) {
    this.#finisher = finisher;
    this.#gate = gate;
    this.#ticket = ticket;
    finisher.begin(gate, ticket);
  }

  /**
   * Reports that an item of the call's stream has arrived. The first one sets the call's latency
   * and frees its slot. The call must still be ended.
   */
  item(): void {
    if (this.#ticket.running) this.#gate.item(this.#ticket);
  }

  /** Counts a success. */
  succeed(): void {
    if (this.#ticket.running) this.#finisher.end(this.#gate, this.#ticket, "success");
  }

  /** Counts a failure. `reason` is an error, or a text that the whole fleet can read. */
  fail(reason: unknown, { errorClass, retryAfter }: FailureDetails = {}): void {
    if (!this.#ticket.running) return;
    this.#finisher.fail(this.#gate, this.#ticket, reason, { errorClass: errorClass?.toString(), retryAfter });
  }

  /** @internal Ends the call as a guarded function does that returns `result`. */
  endWith(result: unknown): void {
    if (this.#ticket.running) this.#finisher.endWithResult(this.#gate, this.#ticket, result);
  }

  /** Counts the call as one that says nothing about the dependency. */
  ignore(): void {
    if (this.#ticket.running) this.#finisher.end(this.#gate, this.#ticket, "ignored");
  }

  /** The caller has given up. The call is ignored, unless it has hung or has run for `dropLimit`. */
  cancel(): void {
    if (this.#ticket.running) this.#finisher.cancel(this.#gate, this.#ticket);
  }
}

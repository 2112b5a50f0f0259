/** Hands the permits of the cluster to calls: "Probes" in docs/protocol.md. */

import type { Ticket } from "./ticket.js";

export class Permits {
  /** Until this time, calls are rejected without a request. */
  askAt = 0;
  /** The number of calls that wait. */
  waiting = 0;
  private grant: Ticket | undefined;

  constructor(
    readonly ask: () => void,
    private readonly giveBack: (grant: Ticket) => void,
  ) {}

  take(): Ticket | undefined {
    const { grant } = this;
    this.grant = undefined;
    return grant;
  }

  onAnswer(grant: Ticket | undefined, askAt: number): void {
    this.grant = grant;
    this.askAt = askAt;
  }

  /** Returns the permit, unless a call of its generation waits. */
  returnUnused(generation: number | undefined): void {
    if (this.waiting > 0 && this.grant?.generation === generation) return;
    const grant = this.take();
    if (grant?.permit) this.giveBack(grant);
  }
}

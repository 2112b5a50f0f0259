/** Hands the permits of the cluster to calls: "Probes" in docs/internals/protocol.md. */

import { cancel, later } from "../base/time.js";
import type { Ticket } from "./ticket.js";

/**
 * A permit whose caller has left waits so long for the next call. Otherwise calls with a short
 * deadline would never get one from a distant cluster.
 */
const KEEP = 1000;

export class Permits {
  /** Until this time, calls are rejected without a request. */
  askAt = 0;
  private grant: Ticket | undefined;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    readonly ask: () => void,
    private readonly giveBack: (grant: Ticket) => void,
  ) {}

  take(): Ticket | undefined {
    const { grant } = this;
    this.grant = undefined;
    cancel(this.timer);
    return grant;
  }

  onAnswer(grant: Ticket | undefined, askAt: number): void {
    this.returnUnused();
    this.grant = grant;
    this.askAt = askAt;
    if (grant) this.timer = later(KEEP, () => this.returnUnused());
  }

  /** Returns the permit that no call has taken, unless it has this generation. */
  returnUnused(generation?: number): void {
    if (generation !== undefined && this.grant?.generation === generation) return;
    const grant = this.take();
    if (grant?.permit) this.giveBack(grant);
  }
}

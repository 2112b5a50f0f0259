/**
 * While a circuit is half-open, the cluster hands out permits so that only a few calls of the whole
 * fleet probe the dependency. This module keeps such a permit until a call takes it. See "Probes"
 * in docs/internals/protocol.md.
 *
 * A grant is a positive answer of the cluster, stored as a ticket. It has no permit if the call may
 * run as an ordinary one, for example because the circuit has closed in the meantime.
 */

import { cancel, later } from "../base/time.js";
import type { Ticket } from "./ticket.js";

/** For this many milliseconds, a grant waits for a call. */
const KEEP = 1000;

export class Permits {
  /** Until this time, the client asks for no permit, and rejects the calls that would need one. */
  askAt = 0;
  private grant: Ticket | undefined;
  private timer: NodeJS.Timeout | undefined;

  /** `ask` requests a permit in the background. `giveBack` reports one as unused. */
  constructor(
    readonly ask: () => void,
    private readonly giveBack: (grant: Ticket) => void,
  ) {}

  /** Removes the kept grant, for a call that wants to run. */
  take(): Ticket | undefined {
    const { grant } = this;
    this.grant = undefined;
    cancel(this.timer);
    return grant;
  }

  /** Keeps the cluster's answer. `grant` is undefined for a refusal. */
  onAnswer(grant: Ticket | undefined, askAt: number): void {
    this.returnUnused();
    this.grant = grant;
    this.askAt = askAt;
    if (grant) this.timer = later(KEEP, () => this.returnUnused());
  }

  /** Gives back the permit that no call has taken, unless it belongs to `generation`. */
  returnUnused(generation?: number): void {
    if (generation !== undefined && this.grant?.generation === generation) return;
    const grant = this.take();
    if (grant?.permit) this.giveBack(grant);
  }
}

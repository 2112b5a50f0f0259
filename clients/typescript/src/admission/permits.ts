/**
 * Keeps a permit of the cluster until a call takes it.
 *
 * A half-open circuit admits only a few calls of the whole fleet, the *probes*, which test the
 * dependency. For each probe, a client must ask the cluster for a *permit*. The answer that admits
 * a call is a *grant*, and has the form of a ticket. It has no permit if the call is no probe, for
 * example because the circuit has closed meanwhile.
 *
 * The answer can come after its caller has left. For example, a call with a deadline of 200 ms
 * waits for only 50 ms, and the cluster needs 80 ms. Such a program would never probe. So the
 * client keeps a grant for one second, and the next call takes it. If no call comes, the client
 * gives the permit back, so that another client can probe.
 *
 * See "Probes" in docs/internals/protocol.md.
 */

import { cancel, later } from "../base/time.js";
import type { Ticket } from "./ticket.js";

/** For this many milliseconds, a grant waits for a call. */
const KEEP = 1000;

export class Permits {
  /** Until this time, calls are rejected without a request. */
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

  /**
   * Gives back the permit that no call has taken. It stays if it is of `generation`, that is, if
   * the circuit has not changed its state since.
   */
  returnUnused(generation?: number): void {
    if (generation !== undefined && this.grant?.generation === generation) return;
    const grant = this.take();
    if (grant?.permit) this.giveBack(grant);
  }
}

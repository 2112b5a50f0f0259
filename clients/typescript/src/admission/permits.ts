/**
 * Keeps a permit of the cluster until a call takes it.
 *
 * A half-open circuit admits only a few calls of the whole fleet, the *probes*, which test the
 * dependency. For each probe, a client must ask the cluster for a permission, the *permit*. If the
 * cluster lets the call run, its answer is a *grant*. A grant is stored as a `Ticket`, the record
 * that each admitted call gets. It usually contains a permit. It has none if the call may run as an
 * ordinary call, for example because the circuit has closed meanwhile.
 *
 * The answer can come after its caller has left. A call waits for a permit for at most a quarter of
 * its time, so a call that has 200 ms waits for 50 ms. If the cluster needs 80 ms, such a program
 * would never probe. So the client keeps a grant for one second, and the next call takes it. If no
 * call comes, the client gives the permit back, so that another client can probe.
 *
 * See "Probes" in docs/internals/protocol.md.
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

  /**
   * Keeps the cluster's answer. `grant` is undefined for a refusal. `askAt` is the time from which
   * the client may ask again.
   */
  onAnswer(grant: Ticket | undefined, askAt: number): void {
    this.returnUnused();
    this.grant = grant;
    this.askAt = askAt;
    if (grant) this.timer = later(KEEP, () => this.returnUnused());
  }

  /**
   * Gives back the permit that no call has taken.
   *
   * A *generation* is a number that the cluster raises with each change of the circuit's state. If
   * the caller passes the current one, a grant of that generation is still valid, and is kept.
   */
  returnUnused(generation?: number): void {
    if (generation !== undefined && this.grant?.generation === generation) return;
    const grant = this.take();
    if (grant?.permit) this.giveBack(grant);
  }
}

/**
 * The circuit breaker in this process, which decides while the cluster cannot.
 *
 * A client that cannot reach the cluster is *offline*, and must still stop calls to a dead
 * dependency. So it runs an ordinary circuit breaker, the *offline breaker*. That breaker also
 * decides during a *suspension*, in which the cluster stops this client alone because only its
 * calls fail.
 *
 * For example, with the built-in policy five failures in a row open it. After 60 s it is half-open,
 * and admits one call as a *probe*. A success closes it, and a failure opens it again. If the probe
 * has not ended after 30 s, another call may probe.
 *
 * The breaker can also be opened from outside: by a suspension, by a circuit that was open when the
 * cluster was lost, or by failures whose report gets no answer. Such an opening is *inherited*, and
 * the pause after its failed probe can be shorter.
 *
 * This class has only the breaker's state. `decide.ts` admits calls by it, and `recorder.ts` opens
 * and closes it. See "Offline" in docs/internals/protocol.md.
 */

import type { State } from "../base/errors.js";
import type { Advice } from "./advice.js";
import { Probes } from "./probes.js";
import { RateWindow } from "./rate-window.js";

export class OfflineBreaker {
  state: State = "closed";
  reason: string | undefined;
  /**
   * While open: when the breaker becomes half-open. While half-open: when another call may probe.
   */
  retryAt = 0;
  /** The ticket of the running probe. The breaker admits one at a time, until `retryAt`. */
  probe: object | undefined;
  /** Knows whether the calls that begin together with a probe wait for it. */
  probes = new Probes();
  /** Whether the opening is inherited. That lasts until the breaker closes. */
  inherited = false;
  /** Until when a consumer of a queue should pause, after this breaker has rejected a call. */
  backoffEnd = 0;
  /** The recent calls, for a policy with a failure rate. */
  readonly window = new RateWindow();

  /** `advice` gives rejected calls their time to retry. Each `enter` resets it. */
  constructor(private readonly advice: Advice) {}

  enter(state: State, reason?: string, retryAt = 0): void {
    this.state = state;
    this.reason = reason;
    this.retryAt = retryAt;
    this.backoffEnd = 0;
    this.probe = undefined;
    this.probes = state === "closed" ? new Probes() : this.probes.next();
    this.window.clear();
    this.advice.reset();
    if (state === "closed") this.inherited = false;
  }

  /** Opens the breaker until `retryAt`, as an inherited opening. */
  inherit(reason: string | undefined, retryAt: number): void {
    this.enter("open", reason, retryAt);
    this.inherited = true;
  }

  /** Returns the state, after it has applied the end of an open period or of a probe's time. */
  stateAt(now: number): State {
    if (this.state !== "closed" && now >= this.retryAt) [this.state, this.probe] = ["half_open", undefined];
    return this.state;
  }
}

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
 * Usually the breaker opens because of the failures that it has counted itself. It also opens in
 * three other cases:
 *
 * - The cluster suspends this client.
 * - The cluster's circuit was open or half-open when the client went offline.
 * - This client has reported enough failures to open the circuit, and the cluster does not answer.
 *
 * Such an opening is *inherited*. If a probe fails after an inherited opening, the next probe can
 * come sooner than after a whole open period. The reason is that this client may have seen few
 * failures itself.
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
  /**
   * The record (`Ticket`) of the running probe. No other call may probe until it ends, or until
   * `retryAt`.
   */
  probe: object | undefined;
  /** Knows whether the calls that begin together with a probe wait for it. */
  probes = new Probes();
  /** Whether the opening is inherited. That lasts until the breaker closes. */
  inherited = false;
  /** Until when a consumer of a queue should pause, after this breaker has rejected a call. */
  backoffEnd = 0;
  /** The recent calls, for a policy with a failure rate. */
  readonly window = new RateWindow();

  /**
   * `advice` computes the time to retry of the calls that are rejected while a probe runs. That
   * time grows, and each `enter` sets it back.
   */
  constructor(private readonly advice: Advice) {}

  /** Changes to `state`, and forgets the counted calls and the running probe. */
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

  /**
   * Returns the state at the time `now`. An open breaker whose open period has ended becomes
   * half-open. A probe that has run for 30 s no longer keeps other calls from probing.
   */
  stateAt(now: number): State {
    if (this.state !== "closed" && now >= this.retryAt) [this.state, this.probe] = ["half_open", undefined];
    return this.state;
  }
}

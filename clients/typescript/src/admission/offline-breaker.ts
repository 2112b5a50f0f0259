/**
 * The state of the breaker that decides while the cluster cannot. `decide.ts` admits calls by it,
 * and the recorder opens and closes it. See "Offline breaker" in docs/internals/protocol.md.
 */

import type { State } from "../base/errors.js";
import type { RetryDelay } from "./retry-delay.js";
import { Probes } from "./probes.js";
import { RateWindow } from "./rate-window.js";

export class OfflineBreaker {
  state: State = "closed";
  reason: string | undefined;
  /** When an open breaker becomes half-open, or a half-open one admits another probe. */
  retryAt = 0;
  /** The ticket of the running probe. */
  probe: object | undefined;
  probes = new Probes();
  /**
   * A view, a hold or a suspension has opened the breaker, so the shadow breaker times its probes.
   */
  inherited = false;
  /** Until when a consumer of a queue should pause, after this breaker has rejected a call. */
  backoffEnd = 0;
  /** The recent calls, for a policy with a failure rate. */
  readonly window = new RateWindow();

  constructor(private readonly retryDelay: RetryDelay) {}

  /** Changes to `state`, and forgets the counted calls and the running probe. */
  enter(state: State, reason?: string, retryAt = 0): void {
    this.state = state;
    this.reason = reason;
    this.retryAt = retryAt;
    this.backoffEnd = 0;
    this.probe = undefined;
    this.probes = state === "closed" ? new Probes() : this.probes.next();
    this.window.clear();
    this.retryDelay.reset();
    if (state === "closed") this.inherited = false;
  }

  inherit(reason: string | undefined, retryAt: number): void {
    this.enter("open", reason, retryAt);
    this.inherited = true;
  }

  /** The state at `now`. At `retryAt`, the breaker becomes half-open and admits a new probe. */
  stateAt(now: number): State {
    if (this.state !== "closed" && now >= this.retryAt) [this.state, this.probe] = ["half_open", undefined];
    return this.state;
  }
}

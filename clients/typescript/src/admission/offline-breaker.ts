/** The breaker that decides while the cluster cannot: "Offline" in docs/internals/protocol.md. */

import type { State } from "../base/errors.js";
import type { Advice } from "./advice.js";
import { Probes } from "./probes.js";
import { RateWindow } from "./rate-window.js";

export class OfflineBreaker {
  state: State = "closed";
  reason: string | undefined;
  retryAt = 0;
  /** The probe that has the only slot, until `retryAt`. */
  probe: object | undefined;
  probes = new Probes();
  /** Whether a view, a hold or a suspension has opened the breaker, which has not closed since. */
  inherited = false;
  /** The end of the pause after a rejection by this breaker. */
  backoffEnd = 0;
  readonly window = new RateWindow();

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

  inherit(reason: string | undefined, retryAt: number): void {
    this.enter("open", reason, retryAt);
    this.inherited = true;
  }

  stateAt(now: number): State {
    if (this.state !== "closed" && now >= this.retryAt) [this.state, this.probe] = ["half_open", undefined];
    return this.state;
  }
}

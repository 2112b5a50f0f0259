/** The breaker that decides while the cluster cannot: "Offline" in docs/reference/protocol.md. */

import type { State } from "../errors.js";
import { RateWindow } from "./rate-window.js";

export class LocalBreaker {
  state: State = "closed";
  reason: string | undefined;
  retryAt = 0;
  /** The call that tests the dependency. */
  probe: object | undefined;
  readonly window = new RateWindow();

  enter(state: State, reason?: string, retryAt = 0): void {
    this.state = state;
    this.reason = reason;
    this.retryAt = retryAt;
    this.probe = undefined;
    this.window.clear();
  }

  /** This also gives up a probe that has not ended by `retryAt`. */
  stateAt(now: number): State {
    if (this.state !== "closed" && now >= this.retryAt) this.enter("half_open", this.reason);
    return this.state;
  }
}

/** The breaker that decides while the cluster cannot: "Offline" in docs/protocol.md. */

import type { State } from "../errors.js";
import type { OfflineRules } from "../view.js";

/** The window moves in so many steps. */
const STEPS = 10;

export class LocalBreaker {
  state: State = "closed";
  reason: string | undefined;
  retryAt = 0;
  /** The call that tests the dependency. */
  probe: object | undefined;
  private window: { step: number; calls: number; failures: number }[] = [];

  enter(state: State, reason?: string, retryAt = 0): void {
    this.state = state;
    this.reason = reason;
    this.retryAt = retryAt;
    this.probe = undefined;
    this.window = [];
  }

  /** This also gives up a probe that has not ended by `retryAt`. */
  stateAt(now: number): State {
    if (this.state !== "closed" && now >= this.retryAt) this.enter("half_open", this.reason);
    return this.state;
  }

  /** Counts a call in the window. */
  reachesRate(failed: boolean, rules: OfflineRules, now: number): boolean {
    const step = Math.floor((now * STEPS) / rules.window);
    let current = this.window.at(-1);
    if (current?.step !== step) {
      current = { step, calls: 0, failures: 0 };
      this.window = [...this.window.filter((old) => old.step > step - STEPS && old.step < step), current];
    }
    current.calls++;
    if (failed) current.failures++;
    const calls = this.window.reduce((sum, part) => sum + part.calls, 0);
    const failures = this.window.reduce((sum, part) => sum + part.failures, 0);
    return calls >= rules.minCalls && failures / calls >= rules.rate;
  }

  forgetCalls(): void {
    this.window = [];
  }
}

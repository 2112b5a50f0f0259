/**
 * Asks for a report at once when this process's own calls reach the failure rate that opens the
 * circuit.
 *
 * The cluster computes rates only from *regular* reports, which come about once a second. If the
 * client waited for the next one, a dead dependency would get a whole interval of calls more than
 * it would with a breaker in the process.
 *
 * So the client computes its own rate, and brings the regular report forward. For example, the
 * policy opens at 50 % of at least 20 calls in 10 s. When 10 of this process's 20 calls have
 * failed, the alarm *rings*, which asks for the report. While the rate stays that high, calls make
 * it ring at most every 100 ms.
 */

import { later, now as clock } from "../base/time.js";
import { RateWindow } from "./rate-window.js";
import type { OfflineRules } from "./view.js";

/** The least time between two such reports, in milliseconds. */
const GAP = 100;

export class RateAlarm {
  private readonly window = new RateWindow();
  private nextAt = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(private readonly report: () => void) {}

  /**
   * Counts a call that has ended. `rules` has the rate, the least number of calls and the window.
   */
  add(failed: boolean, rules: OfflineRules, now: number): void {
    if (!this.window.add(failed, rules, now) || this.timer) return;
    if (now >= this.nextAt) this.ring();
    else this.timer = later(this.nextAt - now, () => this.ring());
  }

  clear(): void {
    this.window.clear();
    this.nextAt = 0;
  }

  private ring(): void {
    this.timer = undefined;
    this.nextAt = clock() + GAP;
    this.report();
  }
}

/**
 * Brings the regular report forward when this process's own calls reach the failure rate. See "When
 * to report" in docs/internals/protocol.md.
 */

import { later, now as clock } from "../../base/time.js";
import { RateWindow } from "../rate-window.js";
import type { OfflineRules } from "../view.js";

/** The least time between two such reports, in milliseconds. */
const GAP = 100;

export class RateAlarm {
  private readonly window = new RateWindow();
  private nextAt = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(private readonly report: () => void) {}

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

/**
 * Tells the cluster what the calls have shown while the client decided alone. See "Offline probes"
 * in docs/internals/mechanisms.md.
 */

import type * as wire from "../../base/wire.js";
import type { Taken } from "./outcomes.js";
import type { View } from "../view.js";

const MAX_SUCCESSES = 2 ** 31 - 1;

export class OfflineCalls {
  /** The start of the last successful probe. */
  probeBegan: number | undefined;
  failureEnded: number | undefined;
  /** The successes from the first such probe on, or since a later failure. */
  private successes = 0;
  /** The generation that the item names. It is set only while the item waits for its report. */
  private generation: number | undefined;

  get isEmpty(): boolean {
    return this.probeBegan === undefined && this.failureEnded === undefined;
  }

  get isDue(): boolean {
    return this.generation !== undefined;
  }

  onFailure(now: number): void {
    this.failureEnded = now;
    this.successes = 0;
  }

  onSuccess(): void {
    if (this.probeBegan !== undefined && !this.isDue && this.successes < MAX_SUCCESSES) this.successes++;
  }

  /** Makes the item due if the view is still open or half-open, and else forgets the calls. */
  onOnline({ admit, modeUntil, generation }: View): void {
    if (this.isEmpty || modeUntil || (admit !== "none" && admit !== "ask")) this.clear();
    else this.generation = generation;
  }

  /** Removes the item if it is due. It has ages instead of times, because clocks differ. */
  take(name: wire.Name, now: number): Taken[] {
    const { generation, probeBegan, failureEnded, successes } = this;
    if (generation === undefined) return [];
    const age = (time: number | undefined): number | undefined => time && Math.ceil(now - time);
    const offline = { probe_age_ms: age(probeBegan), failure_age_ms: age(failureEnded), successes };
    this.clear();
    return [{ began: now, item: { name, generation, summary: {}, offline } }];
  }

  clear(): void {
    this.probeBegan = this.failureEnded = this.generation = undefined;
    this.successes = 0;
  }
}

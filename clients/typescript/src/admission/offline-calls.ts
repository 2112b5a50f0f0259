/**
 * Tells the cluster what the calls have shown while the client decided alone.
 *
 * While a client cannot reach the cluster, it is *offline*, and a breaker in its process decides.
 * That *offline breaker* tests the dependency with its own *probes*. These calls have no permission
 * from the cluster, so their ordinary report cannot close the cluster's circuit. If no further call
 * came, the circuit would stay down although this client has seen the recovery.
 *
 * So the client remembers when its last successful probe began, when its last failure ended, and
 * how many calls have succeeded since. If the cluster returns and its circuit is still open or
 * half-open, the client adds one extra entry, an *item*, to its next report. For example, the item
 * says: a probe that began 4.2 s ago has succeeded, the last failure was 9.1 s ago, and 17 calls
 * have succeeded. The cluster judges whether that closes the circuit.
 *
 * See "Report an offline probe" in docs/internals/protocol.md.
 */

import type * as wire from "../base/wire.js";
import type { Taken } from "./outcomes.js";
import type { View } from "./view.js";

const MAX_SUCCESSES = 2 ** 31 - 1;

export class OfflineCalls {
  /** The start of the last successful probe. */
  probeBegan: number | undefined;
  failureEnded: number | undefined;
  /** The successes from the first such probe on, or since a later failure. */
  private successes = 0;
  /**
   * The generation that the item names, a number that rises with each change of the circuit's
   * state. It is set only while the item waits for its report.
   */
  private generation: number | undefined;

  get isEmpty(): boolean {
    return this.probeBegan === undefined && this.failureEnded === undefined;
  }

  /** Whether the item waits for the next report. */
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

  /**
   * Handles the return of the cluster. The parameter is the cluster's message about the circuit.
   * The item becomes due if that says open ("none") or half-open ("ask"), and no operator has
   * forced that with a mode. Otherwise the calls are forgotten.
   */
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

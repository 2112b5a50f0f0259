/**
 * Counts the outcomes of calls while the client decides without the cluster. They open and close
 * the offline breaker. A recovery that the client has seen alone is also reported later, because
 * the cluster's circuit would otherwise stay open until the next call. See "Offline breaker" and
 * "Offline probes" in docs/internals/mechanisms.md.
 */

import type * as wire from "../../base/wire.js";
import type { Failure } from "../../outcome/failure.js";
import type { OfflineBreaker } from "../offline-breaker.js";
import type { CircuitState } from "../state.js";
import type { Ticket } from "../ticket.js";
import type { Taken } from "./report-buffer.js";

const MAX_SUCCESSES = 2 ** 31 - 1;

export class OfflineRecorder {
  /** The start of the last successful probe. */
  private probeBegan: number | undefined;
  private failureEnded: number | undefined;
  /** The successes from the first such probe on, or since a later failure. */
  private successes = 0;
  /** The generation that the item names. It is set only while the item waits for its report. */
  private generation: number | undefined;

  constructor(private readonly state: CircuitState) {}

  get isEmpty(): boolean {
    return this.probeBegan === undefined && this.failureEnded === undefined;
  }

  get isDue(): boolean {
    return this.generation !== undefined;
  }

  /** Counts the end of a call. A client error has neither `succeeded`, nor is it a `failure`. */
  count(ticket: Ticket, succeeded: boolean, failure: Failure | undefined, now: number): void {
    const { state } = this;
    const breaker = state.offlineBreaker(now);
    if (failure) state.shadow.add(1, true, state.view.offline, now);
    else if (succeeded) state.shadow.close();
    if (this.isDue || (breaker && !state.suspended && state.isCutOff(now))) {
      if (failure) [this.failureEnded, this.successes] = [now, 0];
      else if (succeeded) this.countSuccess(ticket, breaker);
    }
    // If another probe has replaced this one, its success still counts, but not its failure.
    if (breaker && (failure ? breaker.probe === ticket : breaker.probes === ticket.probes)) {
      this.endProbe(breaker, failure, now);
    }
  }

  /** Opens the offline breaker when the recent calls reach the policy's failure rate. */
  feedWindow(failure: Failure | undefined, now: number): void {
    const { breaker, view } = this.state;
    if (breaker?.state === "closed" && breaker.window.add(!!failure, view.offline, now)) {
      breaker.enter("open", failure?.reason ?? "too many calls fail", now + view.offline.open);
    }
  }

  /** Makes the item due if the view is still open or half-open, and else forgets the calls. */
  onOnline(): void {
    const { admit, modeUntil, generation } = this.state.view;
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

  private countSuccess(ticket: Ticket, breaker: OfflineBreaker | undefined): void {
    if (ticket.probes && ticket.probes === breaker?.probes) this.probeBegan = ticket.began;
    if (ticket.wasSlow || this.probeBegan === undefined || this.isDue) return;
    if (this.successes < MAX_SUCCESSES) this.successes++;
  }

  /** Closes the offline breaker after its probe has succeeded, or else opens it again. */
  private endProbe(breaker: OfflineBreaker, failure: Failure | undefined, now: number): void {
    const { state } = this;
    if (failure) {
      const rules = state.view.offline;
      const until = breaker.inherited ? state.shadow.retryAt(rules, now) : now + rules.open;
      breaker.enter("open", failure.reason, until);
    } else {
      breaker.enter("closed");
      state.runs.clear();
      state.suspended = false;
      state.recoveredAt = now;
    }
  }
}

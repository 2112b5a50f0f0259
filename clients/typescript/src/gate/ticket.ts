/** What a gate knows about an admitted call. */

import type { Probes } from "./probes.js";

/** The cohort of a call inside another one. It is timed, but does not count as running. */
export const SHARED_PLACE = { running: 0 };

export class Ticket {
  /** From its admission until its end. */
  running = false;
  /** Set if it tests the dependency, for the cluster or for the local breaker. */
  probes: Probes | undefined;
  /** How long it has waited for the client before `began`. */
  waited = 0;
  /** `Clock.stalled` at `began`, plus the time for which its own code has blocked. */
  stalledBefore = 0;
  /** `Recorder.successes` at `began`. */
  successesBefore = 0;
  /** The counter of running calls that has it. */
  cohort: { running: number } | undefined;
  slowAt = Infinity;
  wasSlow = false;
  endedAt = 0;

  constructor(
    /** Undefined without a view. */
    readonly generation: number | undefined,
    readonly cluster: string,
    readonly began: number,
    readonly permit = "",
  ) {}

  /** Whether it runs as a probe or with a place of its own. A shared place is not passed on. */
  get lends(): boolean {
    return this.running && (!!this.probes || (!!this.cohort && this.cohort !== SHARED_PLACE));
  }
}

/** What a gate knows about an admitted call. */

import type { Probes } from "./probes.js";
import type { View } from "./view.js";

/** The cohort of a call inside another one. It is timed, but does not count as running. */
export const SHARED_SLOT = { running: 0 };
/** After so many failures of its inner calls, a call no longer lends its place. */
const MAX_INNER_FAILURES = 3;

export class Ticket {
  /** From its admission until its end. */
  running = false;
  /** Set if it tests the dependency, for the cluster or for the local breaker. */
  probes: Probes | undefined;
  /** The probe for whose sake it has passed, as an overdue sibling. */
  beside: { readonly running: boolean } | undefined;
  /** The outer call whose place it shares. */
  slotOwner: Ticket | undefined;
  innerFailures = 0;
  /** How long it has waited for the client before `began`. */
  waited = 0;
  /** `Stalls.total` at `began`, plus the time for which its own code has blocked. */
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

  /** Whether it runs as a probe, beside one, or with a place that is not shared. */
  get canShare(): boolean {
    return this.running && (!!this.probes || !!this.beside || (!!this.cohort && !this.slotOwner));
  }

  /** Whether the rejection of a call inside it would end a probe. */
  get isOfProbe(): boolean {
    return !!this.probes || !!this.beside?.running;
  }

  /** For a call that `canShare`. It can last for hours, and must not turn the guard off. */
  sharesSlot({ generation, shedding }: View, cluster: string): boolean {
    const isCurrent = this.running && this.generation === generation && this.cluster === cluster;
    return isCurrent && this.innerFailures < (shedding?.isDown ? 1 : MAX_INNER_FAILURES);
  }
}

/** What a gate knows about an admitted call. */

import type { Probes } from "./probes.js";
import type { View } from "./view.js";

/** The cohort of a call inside another one. Such a call is timed, but does not count as running. */
export const SHARED_SLOT = { running: 0 };
/** After so many failures of its inner calls, a call no longer shares its slot. */
const MAX_INNER_FAILURES = 3;

export class Ticket {
  /** The call runs from its admission until its end. */
  running = false;
  /** Set if the call is a probe, for the cluster or for the offline breaker. */
  probes: Probes | undefined;
  /** The probe beside which the call has passed as an overdue sibling. */
  beside: { readonly running: boolean } | undefined;
  /** The outer call whose slot this call shares. */
  slotOwner: Ticket | undefined;
  innerFailures = 0;
  /** How long the call has waited for the client before `began`. */
  waited = 0;
  /** `Stalls.total` at `began`, plus the time for which the call's own code has blocked. */
  stalledBefore = 0;
  /** `Recorder.successes` at `began`. */
  successesBefore = 0;
  /** The counter of running calls that counts this call. */
  cohort: { running: number } | undefined;
  slowAt = Infinity;
  wasSlow = false;
  endedAt = 0;

  constructor(
    /** The generation that has admitted the call. Undefined without a view. */
    readonly generation: number | undefined,
    readonly cluster: string,
    readonly began: number,
    readonly permit = "",
  ) {}

  /** Whether the call runs as a probe, beside one, or with a slot of its own. */
  get canShare(): boolean {
    return this.running && (!!this.probes || !!this.beside || (!!this.cohort && !this.slotOwner));
  }

  /** Whether the rejection of a call inside this one would end a probe. */
  get isOfProbe(): boolean {
    return !!this.probes || !!this.beside?.running;
  }

  /**
   * Whether a call that `canShare` shares its slot now. An outer call can last for hours, and must
   * not turn the guard off.
   */
  sharesSlot({ generation, shedding }: View, cluster: string): boolean {
    const isCurrent = this.running && this.generation === generation && this.cluster === cluster;
    return isCurrent && this.innerFailures < (shedding?.isDown ? 1 : MAX_INNER_FAILURES);
  }
}

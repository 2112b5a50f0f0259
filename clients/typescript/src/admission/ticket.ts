/**
 * The ticket of an admitted call: what its circuit needs to count the call's end.
 *
 * A ticket also says what the call *shares*. For example, a guarded function uses an HTTP client
 * that the same circuit guards, and the circuit admits only one call at a time. The inner call
 * would always be rejected, so it runs on the admission of the outer one.
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit: whether to admit calls, and when to report
 *   them.
 * - A *generation* is a number that rises with each change of the circuit's state. A call belongs
 *   to the generation that has admitted it, and only calls of the current one can change the state.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *sibling* is a call that begins together with a probe, and may have to wait for it. It is
 *   *overdue* when it has waited too long. A few overdue siblings pass without a permit.
 * - A *slot* is the place of one running call under the limit of an adaptive circuit. An *inner*
 *   call begins inside another call of the same circuit, and shares the slot of that outer call.
 * - A call is *slow* from the moment at which it passes the policy's `slow_call_duration`, even if
 *   it never ends.
 * - A *stall* is a time in which the process did not run, as in a long garbage collection.
 * - The *offline breaker* is a circuit breaker in this process. It decides while the cluster
 *   cannot, and during a suspension, in which the cluster stops this client alone.
 */

import type { Probes } from "./probes.js";
import type { View } from "./view.js";

/** The `cohort` of an inner call. Such a call is timed, but does not count as running. */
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
  /** The failures of the inner calls that have shared this call's slot. */
  innerFailures = 0;
  /** How long the call has waited for the client before `began`. */
  waited = 0;
  /** `Stalls.total` at `began`, plus the time for which the call's own code has blocked. */
  stalledBefore = 0;
  /** `Recorder.successes` at `began`. It shows whether another call has succeeded meanwhile. */
  successesBefore = 0;
  /** The counter of running calls that counts this call. */
  cohort: { running: number } | undefined;
  slowAt = Infinity;
  wasSlow = false;
  endedAt = 0;

  constructor(
    /** The generation that has admitted the call. Undefined without a view. */
    readonly generation: number | undefined,
    /** The id of the cluster to which the generation belongs, or "". */
    readonly cluster: string,
    readonly began: number,
    /** The id of the permit, or "" if the call has none. */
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

/**
 * The *ticket* of an admitted call: the record that its circuit needs to count the call's outcome.
 *
 * A ticket also says whether the call *shares* its admission with the calls that begin inside it.
 * For example, a guarded function uses an HTTP client that the same circuit guards, and the circuit
 * admits only one call at a time. The HTTP request would always be rejected. So it runs on the
 * admission of the guarded function.
 *
 * Terms:
 *
 * - A *view* is the cluster's message about one circuit. It tells the client whether to admit
 *   calls, and when to report their outcomes.
 * - A *generation* is a number that the cluster raises with each change of the circuit's state. A
 *   call keeps the generation in which it was admitted. Only calls of the current generation can
 *   change the state.
 * - A *probe* is a call that a half-open circuit admits to test the dependency. A *permit* is the
 *   cluster's permission for one probe.
 * - A *sibling* is a call that begins together with a probe of its circuit. Its rejection can make
 *   the program cancel the probe, so a sibling may have to wait for the probe instead. A sibling
 *   that has waited for 30 s, or for a quarter of its time, is *overdue*. Up to eight overdue
 *   siblings of a probe are admitted without a permit.
 * - A *slot* is the place of one running call, while an adaptive circuit limits how many run at a
 *   time. An *inner* call begins inside another call of the same circuit, the *outer* call. It uses
 *   the slot of the outer call.
 * - A call is *slow* from the moment at which it has run for the policy's `slow_call_duration`,
 *   even if it never ends.
 * - A *stall* is a time in which the process did not run, as in a long garbage collection.
 * - The *offline breaker* is an ordinary circuit breaker in this process. It decides about calls
 *   while the cluster cannot. It also decides during a *suspension*, which is the cluster's order
 *   that this client alone rejects its calls, because only they fail.
 * - A *stop* is an adaptive circuit's answer to an outage. The circuit stays closed, but admits
 *   only a trickle of calls.
 */

import type { Probes } from "./probes.js";
import type { View } from "./view.js";

/**
 * An inner call has this marker as its `cohort`. Its duration is measured, but it takes no slot.
 */
export const SHARED_SLOT = { running: 0 };
/** After so many failures of its inner calls, a call no longer shares its slot. */
const MAX_INNER_FAILURES = 3;

export class Ticket {
  /** True from the call's admission until its end. */
  running = false;
  /**
   * Set if the call is a probe, of the cluster or of the offline breaker. The object tracks the
   * probes of that half-open period.
   */
  probes: Probes | undefined;
  /**
   * Set if the call was admitted as an overdue sibling. It is the ticket of that sibling's probe.
   */
  beside: { readonly running: boolean } | undefined;
  /** The outer call whose slot this call shares. */
  slotOwner: Ticket | undefined;
  /** The failures of the inner calls that have shared this call's slot. */
  innerFailures = 0;
  /** For how many milliseconds the call has waited for its admission. */
  waited = 0;
  /**
   * The sum of all stalls of the process at the call's admission. What the sum gains later is the
   * time that this call has lost. Time in which the call's own code blocks the process is added
   * here, so that it does not count as lost.
   */
  stalledBefore = 0;
  /**
   * The number of the circuit's successes in this process at the call's admission. A higher number
   * at its end shows that another call has succeeded meanwhile.
   */
  successesBefore = 0;
  /** For an adaptive circuit: the counter of running calls in which this call takes its slot. */
  cohort: { running: number } | undefined;
  /** When the call becomes slow, if the process does not stall. */
  slowAt = Infinity;
  /** Whether the call has been counted as slow. */
  wasSlow = false;
  endedAt = 0;

  constructor(
    /** The generation that has admitted the call. Undefined without a view. */
    readonly generation: number | undefined,
    /** The id of the cluster to which the generation belongs, or "". */
    readonly cluster: string,
    /** When the call was admitted. */
    readonly began: number,
    /** The id of the permit, or "" if the call has none. */
    readonly permit = "",
  ) {}

  /**
   * Whether the call can share its admission: it runs as a probe, as an overdue sibling, or with a
   * slot of its own.
   */
  get canShare(): boolean {
    return this.running && (!!this.probes || !!this.beside || (!!this.cohort && !this.slotOwner));
  }

  /**
   * Whether the call is a probe, or an overdue sibling of a probe that still runs. Rejecting a call
   * inside it would make that probe fail or be cancelled, so such calls are always admitted.
   */
  get isOfProbe(): boolean {
    return !!this.probes || !!this.beside?.running;
  }

  /**
   * Whether an inner call may use this call's slot now. `cluster` is the current cluster's id.
   *
   * An outer call can last for hours, and its inner calls must not escape the limit for so long. So
   * the sharing ends when the generation changes, or when three inner calls have failed. During a
   * stop, which `isDown` marks, one failure ends it.
   */
  sharesSlot({ generation, shedding }: View, cluster: string): boolean {
    const isCurrent = this.running && this.generation === generation && this.cluster === cluster;
    return isCurrent && this.innerFailures < (shedding?.isDown ? 1 : MAX_INNER_FAILURES);
  }
}

/**
 * A ticket is what the client remembers about an admitted call until it ends. The circuit can
 * change in between, so the ticket records the generation under which the call was admitted. It
 * also decides whether nested calls share that admission. See "Decide" and "Limit" in
 * docs/internals/protocol.md.
 */

import type { Probes } from "./probes.js";
import type { View } from "./view.js";

/** The `cohort` of an inner call, which is timed but takes no slot. */
export const SHARED_SLOT = { running: 0 };
/** After so many failures of its inner calls, a call no longer shares its slot. */
const MAX_INNER_FAILURES = 3;

export class Ticket {
  /** True from the call's admission until its end. */
  running = false;
  /** For a probe: the probes of its half-open period. */
  probes: Probes | undefined;
  /** For an overdue sibling: the ticket of its probe. */
  beside: { readonly isProbing: boolean } | undefined;
  /** Whether the code that the call starts can find it as its outer call. */
  isMarked = false;
  /** The outer call whose slot this call shares. */
  slotOwner: Ticket | undefined;
  /** The failures of the inner calls that have shared this call's slot. */
  innerFailures = 0;
  /** For how many milliseconds the call has waited for its admission. */
  waited = 0;
  /** The sum of all stalls at the admission, plus the time in which the call's own code blocks. */
  stalledBefore = 0;
  /** The circuit's successes in this process at the admission. */
  successesBefore = 0;
  /** The status of the call's response, if that is a 4xx which counts as a success. */
  clientError: number | undefined;
  /** Whether its caller has given up on the call, and no drop limit judges that. */
  isAbandoned = false;
  /** For an adaptive circuit: the counter of running calls in which this call takes its slot. */
  cohort: { running: number } | undefined;
  wasSlow = false;
  endedAt = 0;
  /** Whether an adaptive circuit has admitted the call as probe traffic. */
  isProbeTraffic = false;
  /** For a stream: when the caller got it, and when the caller first asked for an item. */
  returnedAt: number | undefined;
  readAt: number | undefined;
  /** The times of a stream's first and last item, and whether they have counted as a success. */
  items: { readonly firstAt: number; lastAt: number; isCounted: boolean } | undefined;

  constructor(
    /** The generation that has admitted the call. Undefined without a view. */
    readonly generation: number | undefined,
    /** The id of the cluster to which the generation belongs, or "". */
    readonly cluster: string,
    /** When the call was admitted. */
    readonly began: number,
    /** The id of the permit, or "" if the call has none or its stream has used it up. */
    public permit = "",
  ) {}

  /** Whether the call is a probe without an outcome. A stream can go on after its probe. */
  get isProbing(): boolean {
    return this.running && !!this.probes;
  }

  /** Whether the call is a probe, an overdue sibling, or has a slot of its own. */
  get canShare(): boolean {
    return this.running && (!!this.probes || !!this.beside || (!!this.cohort && !this.slotOwner));
  }

  /** Whether the rejection of an inner call would make a probe fail or be cancelled. */
  get isOfProbe(): boolean {
    return !!this.probes || !!this.beside?.isProbing;
  }

  /** How long the caller has left its stream unread. That time is not the dependency's latency. */
  unreadTime(now: number): number {
    return this.returnedAt === undefined ? 0 : Math.max((this.readAt ?? now) - this.returnedAt, 0);
  }

  /**
   * Whether an inner call may use this call's slot. An outer call can last for hours, so another
   * generation or a few inner failures end that.
   */
  sharesSlot({ generation, shedding }: View, cluster: string): boolean {
    const isCurrent = this.running && this.generation === generation && this.cluster === cluster;
    return isCurrent && this.innerFailures < (shedding?.isDown ? 1 : MAX_INNER_FAILURES);
  }
}

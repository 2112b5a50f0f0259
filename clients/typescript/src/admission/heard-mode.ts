/**
 * Remembers the operator's order that a client obeys when it finds no working cluster.
 *
 * A *mode* is an operator's order for a circuit, such as `forced_open`. A node without a *quorum*
 * is cut off from the majority of the cluster. It can be far behind, so the client does not obey
 * its *views*, the messages that say whether to admit calls. But a mode holds until the next order,
 * so an old one is better than none. A mode from such a node is a *heard* mode.
 *
 * For example, an operator forces a circuit open, and then two of three nodes fail. A process that
 * starts now hears the mode from the third node, and rejects its calls.
 *
 * Each view has a *revision*, its position in the cluster's log. The client takes the mode, or its
 * absence, from the view with the highest revision. It obeys a heard mode only if it finds no node
 * with a quorum.
 *
 * See "Modes without a quorum" in docs/internals/protocol.md.
 */

import type { View } from "./view.js";

export class HeardMode {
  /**
   * The newest view without a quorum, if it is newer than the circuit's own. `cluster` is an id.
   */
  private newest: { readonly view: View; readonly cluster: string } | undefined;
  private isObeyed = false;

  get isKnown(): boolean {
    return this.newest !== undefined;
  }

  /** The view whose mode, or lack of one, replaces that of the circuit's own view. */
  get obeyed(): View | undefined {
    return this.isObeyed ? this.newest?.view : undefined;
  }

  /** The obeyed view, while its mode lasts. */
  forcing(now: number): View | undefined {
    const { obeyed } = this;
    return obeyed && now < obeyed.modeUntil ? obeyed : undefined;
  }

  /**
   * Remembers a view without a quorum, if it is newer than the last such view, or else than `own`.
   * An equal revision keeps the known end of the mode, because such a node's time can stand still.
   */
  hear(view: View, cluster: string, own: View): void {
    const known = this.newest ?? { view: own, cluster };
    if (cluster === known.cluster && view.revision > known.view.revision) this.newest = { view, cluster };
  }

  /** Puts the heard mode into force, because the client has found no node with a quorum. */
  obey(): void {
    this.isObeyed = this.isKnown;
  }

  /** Takes note of a view with a quorum. It replaces the heard one, unless it is older. */
  onView({ revision }: View, cluster: string): void {
    if (cluster === this.newest?.cluster && revision < this.newest.view.revision) return;
    this.newest = undefined;
    this.isObeyed = false;
  }
}

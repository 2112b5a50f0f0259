/**
 * Remembers the operator's order that a client obeys when it finds no working cluster.
 *
 * A *mode* is an operator's order for a circuit, such as `forced_open`. The client learns of it
 * from a *view*, a node's message that says whether to admit the circuit's calls.
 *
 * A node has a *quorum* while it is in touch with a majority of the nodes. A node without a quorum
 * can be far behind, so the client does not use its views. The one exception is the mode in such a
 * view, which is called a *heard* mode. An operator's order changes rarely, so obeying an old one
 * is better than knowing none.
 *
 * For example, an operator forces a circuit open, and then two of three nodes fail. A process that
 * starts now hears the mode from the third node, and rejects its calls.
 *
 * Each view has a *revision*, its position in the cluster's log of events. The view with the
 * highest revision says which mode applies. If that view has no mode, an earlier mode was lifted.
 * The client obeys a heard mode only if it finds no node with a quorum.
 *
 * See "Modes without a quorum" in docs/internals/protocol.md.
 */

import type { View } from "./view.js";

export class HeardMode {
  /**
   * The newest view from a node without a quorum, with the id of that node's cluster. It is set
   * only if it is newer than the last view from a node with a quorum.
   */
  private newest: { readonly view: View; readonly cluster: string } | undefined;
  private isObeyed = false;

  get isKnown(): boolean {
    return this.newest !== undefined;
  }

  /** The heard view, if the client obeys it. If it has no mode, it lifts the circuit's mode. */
  get obeyed(): View | undefined {
    return this.isObeyed ? this.newest?.view : undefined;
  }

  /** The heard view, if the client obeys it and it has a mode that has not ended. */
  forcing(now: number): View | undefined {
    const { obeyed } = this;
    return obeyed && now < obeyed.modeUntil ? obeyed : undefined;
  }

  /**
   * Remembers a view from a node without a quorum, if it is the newest known view. `own` is the
   * circuit's last view from a node with a quorum.
   *
   * A view with the same revision is not taken. A view states the time that is left of a mode, and
   * that time can stand still on such a node. Each repetition would then prolong the mode.
   */
  hear(view: View, cluster: string, own: View): void {
    const known = this.newest ?? { view: own, cluster };
    if (cluster === known.cluster && view.revision > known.view.revision) this.newest = { view, cluster };
  }

  /** Puts the heard mode into force, because the client has found no node with a quorum. */
  obey(): void {
    this.isObeyed = this.isKnown;
  }

  /** Handles a view from a node with a quorum. The heard view is dropped, unless it is newer. */
  onView({ revision }: View, cluster: string): void {
    if (cluster === this.newest?.cluster && revision < this.newest.view.revision) return;
    this.newest = undefined;
    this.isObeyed = false;
  }
}

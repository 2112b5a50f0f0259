/**
 * Lets an operator's forced mode reach a client while the cluster has no quorum. A node without a
 * quorum can be out of date, so the client only remembers the newest view that such nodes have
 * sent, and obeys its mode once it has found no node with a quorum. See "Last known mode" in
 * docs/internals/protocol.md.
 */

import type { View } from "./view.js";

export class LastKnownMode {
  /** The newest view without a quorum, if it is newer than the last one with a quorum. */
  private newest: { readonly view: View; readonly cluster: string } | undefined;
  private isObeyed = false;

  get isKnown(): boolean {
    return this.newest !== undefined;
  }

  /**
   * The remembered view, if the client obeys it. If it has no mode, it lifts the circuit's mode.
   */
  get obeyed(): View | undefined {
    return this.isObeyed ? this.newest?.view : undefined;
  }

  /** The remembered view, if the client obeys it and it has a mode that has not ended. */
  forcing(now: number): View | undefined {
    const { obeyed } = this;
    return obeyed && now < obeyed.modeUntil ? obeyed : undefined;
  }

  /**
   * Remembers a view without a quorum if it is newer than all known ones, including `own`. An equal
   * revision is not taken: the time left of a mode can stand still on such a node, so each
   * repetition would prolong the mode.
   */
  remember(view: View, cluster: string, own: View): void {
    const known = this.newest ?? { view: own, cluster };
    if (cluster === known.cluster && view.revision > known.view.revision) this.newest = { view, cluster };
  }

  /** Puts the last known mode into force, because the client has found no node with a quorum. */
  obey(): void {
    this.isObeyed = this.isKnown;
  }

  /**
   * Handles a view from a node with a quorum. The remembered view is dropped, unless it is newer.
   */
  onView({ revision }: View, cluster: string): void {
    if (cluster === this.newest?.cluster && revision < this.newest.view.revision) return;
    this.newest = undefined;
    this.isObeyed = false;
  }
}

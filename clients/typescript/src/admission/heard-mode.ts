/** What nodes without a quorum say about a circuit's mode, if that is newer than its view. */

import type { View } from "./view.js";

export class HeardMode {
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

  /** An equal revision keeps the known end, because the time of such a node can stand still. */
  hear(view: View, cluster: string, own: View): void {
    const known = this.newest ?? { view: own, cluster };
    if (cluster === known.cluster && view.revision > known.view.revision) this.newest = { view, cluster };
  }

  /** Puts the heard mode into force, because the client has found no node with a quorum. */
  obey(): void {
    this.isObeyed = this.isKnown;
  }

  /** A view with a quorum has come. */
  onView({ revision }: View, cluster: string): void {
    if (cluster === this.newest?.cluster && revision < this.newest.view.revision) return;
    this.newest = undefined;
    this.isObeyed = false;
  }
}

/** Tells whether a call is made inside a running probe of its circuit. */

import { AsyncLocalStorage } from "node:async_hooks";

import type { Ticket } from "./ticket.js";

/** The probes around the current task, of any circuits. */
const around = new AsyncLocalStorage<readonly Ticket[]>();
let allProbes = 0;

export class Nesting {
  private readonly probes = new Set<Ticket>();

  get isInsideProbe(): boolean {
    return this.probes.size > 0 && !!around.getStore()?.some((probe) => this.probes.has(probe));
  }

  /** Runs the action of a probe. All that it starts is inside the probe, until `end`. */
  run<T>(probe: Ticket, action: () => T): T {
    if (!this.probes.has(probe)) allProbes++;
    this.probes.add(probe);
    return around.run([...(around.getStore() ?? []).filter((outer) => outer.running), probe], action);
  }

  end(probe: Ticket): void {
    // An enabled storage makes each promise of the process slower.
    if (this.probes.delete(probe) && --allProbes === 0) around.disable();
  }
}

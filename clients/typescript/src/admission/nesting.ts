/**
 * Tells whether a call is made inside a running call of the same circuit. See "Limit" and "Probes"
 * in docs/internals/mechanisms.md.
 *
 * An `AsyncLocalStorage` carries the tickets of the outer calls to all code that they start.
 */

import { AsyncLocalStorage } from "node:async_hooks";

import type { Ticket } from "./ticket.js";

/** An outer call. Each circuit has one `Nesting`, so `nesting` identifies the call's circuit. */
interface Outer {
  readonly nesting: Nesting;
  readonly ticket: Ticket;
}

/** The outer calls of the code that runs now, of any circuit. The innermost comes first. */
const around = new AsyncLocalStorage<readonly Outer[]>();
/** The running calls of all circuits that can share. */
let allSharing = 0;

export class Nesting {
  /** The running calls of this circuit that can share. */
  private sharing = 0;

  /** The innermost call of this circuit around the current code that still runs and can share. */
  get outer(): Ticket | undefined {
    if (this.sharing === 0) return undefined;
    return around.getStore()?.find(({ nesting, ticket }) => nesting === this && ticket.running)?.ticket;
  }

  /** Counts an admitted call that can share. Each such call needs one `begin` and one `end`. */
  begin(): void {
    this.sharing++;
    allSharing++;
  }

  /** Runs the function of a call that can share. All code that it starts is inside the call. */
  run<T>(ticket: Ticket, action: () => T): T {
    const own = { nesting: this, ticket };
    const running = around.getStore()?.filter((outer) => outer.ticket.running);
    return around.run(running ? [own, ...running] : [own], action);
  }

  end(): void {
    this.sharing--;
    // An enabled storage makes each promise of the process slower.
    if (--allSharing === 0) around.disable();
  }
}

/**
 * Tells whether a call is made inside a running call of the same circuit.
 *
 * For example, a guarded function uses an HTTP client that the same circuit guards. If the circuit
 * admits only one call, the *outer* call takes that place. The *inner* call is rejected, and so the
 * outer one always fails. To prevent that, an outer call *shares* its admission with its inner
 * calls, in two cases:
 *
 * - It is a *probe*, the call with which a half-open circuit tests the dependency, or was let
 *   through beside one. It shares its *permit*, the permission to probe.
 * - It has a *slot*, a place under an adaptive circuit's limit of running calls.
 *
 * A `Ticket` is the record of an admitted call, and its `canShare` says whether one of these holds.
 * An `AsyncLocalStorage` carries the outer tickets to all code that the outer call starts.
 */

import { AsyncLocalStorage } from "node:async_hooks";

import type { Ticket } from "./ticket.js";

interface Outer {
  readonly nesting: Nesting;
  readonly ticket: Ticket;
}

/** The calls around the current task that share a permit or a slot, of any circuits. */
const around = new AsyncLocalStorage<readonly Outer[]>();
/** The running calls of all circuits that can share. */
let allSharing = 0;

export class Nesting {
  /** The running calls of this circuit that can share. */
  private sharing = 0;

  /** The innermost running call of this circuit around the current task. */
  get outer(): Ticket | undefined {
    if (this.sharing === 0) return undefined;
    return around.getStore()?.find(({ nesting, ticket }) => nesting === this && ticket.running)?.ticket;
  }

  /** Each admitted call that `canShare` needs `begin` and `end`, once each. */
  begin(): void {
    this.sharing++;
    allSharing++;
  }

  /** Runs the action of a call that `canShare`. All that it starts is inside the call. */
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

/**
 * Tells whether a call is made inside a running call of the same circuit.
 *
 * For example, a guarded function uses an HTTP client that the same circuit guards. The function is
 * the *outer* call, and its HTTP request is the *inner* call. If the circuit admits only one call
 * at a time, the outer call is that one. The inner call would be rejected, and so the outer call
 * would always fail.
 *
 * To prevent that, an outer call *shares* its admission: its inner calls run without needing their
 * own. Three kinds of calls can share:
 *
 * - A *probe*, which is the call with which a half-open circuit tests the dependency.
 * - A call that began together with a probe, and was admitted because its rejection would have made
 *   the program cancel the probe.
 * - A call that has a *slot*, which is a place under an adaptive circuit's limit of running calls.
 *
 * A `Ticket` is the record of an admitted call, and its `canShare` says whether the call is of one
 * of these kinds. An `AsyncLocalStorage` carries the tickets of the outer calls to all code that
 * they start.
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

  /**
   * The innermost call of this circuit that still runs, can share, and has started the current
   * code.
   */
  get outer(): Ticket | undefined {
    if (this.sharing === 0) return undefined;
    return around.getStore()?.find(({ nesting, ticket }) => nesting === this && ticket.running)?.ticket;
  }

  /** Counts an admitted call that can share. Each such call needs one `begin` and one `end`. */
  begin(): void {
    this.sharing++;
    allSharing++;
  }

  /**
   * Runs the guarded function of a call that can share. All code that it starts is inside the call.
   */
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

/**
 * Tells whether a call is made inside a running call of the same circuit. See "Limit" and "Probes"
 * in docs/internals/protocol.md.
 *
 * An `AsyncLocalStorage` carries the tickets of the outer calls to all code that they start.
 */

import { AsyncLocalStorage } from "node:async_hooks";

import type { Ticket } from "./ticket.js";

/** An outer call. Each circuit has one `Nesting`, so `nesting` identifies the call's circuit. */
interface Outer {
  readonly nesting: Nesting;
  readonly ticket: Ticket;
  /** The next call around this one. */
  next: Outer | undefined;
}

/** The outer calls of the code that runs now, of any circuit. The innermost comes first. */
const around = new AsyncLocalStorage<Outer>();

/** The outer calls that still share. It unlinks the others, or a relay of calls would keep all. */
function runningCalls(): Outer | undefined {
  const first = skipEnded(around.getStore());
  for (let outer = first; outer; outer = outer.next) outer.next = skipEnded(outer.next);
  return first;
}

function skipEnded(outer: Outer | undefined): Outer | undefined {
  while (outer && !outer.ticket.canShare) outer = outer.next;
  return outer;
}

export class Nesting {
  /** The running calls of this circuit that can share. */
  private sharing = 0;

  /** The innermost call of this circuit around the current code that still runs and can share. */
  get outer(): Ticket | undefined {
    if (this.sharing === 0) return undefined;
    let outer = runningCalls();
    while (outer && outer.nesting !== this) outer = outer.next;
    return outer?.ticket;
  }

  /** Counts an admitted call that can share. Each such call needs one `begin` and one `end`. */
  begin(): void {
    this.sharing++;
  }

  /** Runs the function of a call that can share. All code that it starts is inside the call. */
  run<T>(ticket: Ticket, action: () => T): T {
    return around.run({ nesting: this, ticket, next: runningCalls() }, action);
  }

  end(): void {
    this.sharing--;
  }
}

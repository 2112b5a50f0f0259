/**
 * Tells whether a call is made inside a running call of the same circuit. See "Limit" and "Probes"
 * in docs/internals/protocol.md.
 *
 * An `AsyncLocalStorage` carries the tickets of the outer calls to all code that they start.
 * Marking a call in that way costs more than the rest of it. So a healthy circuit marks only a
 * sample of its calls, unless that sample has shown that they nest.
 */

import { AsyncLocalStorage } from "node:async_hooks";

import { between } from "../base/time.js";
import type { Ticket } from "./ticket.js";

/** The first so many calls of a circuit are marked, and then about one in so many. */
const SAMPLE = 64;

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
  while (outer && !outer.ticket.isMarked) outer = outer.next;
  return outer;
}

export class Nesting {
  /** The running calls of this circuit that are marked. */
  private marked = 0;
  private calls = 0;
  /** The number of the next call that is marked as a sample. */
  private nextSample = 1;
  /** Whether a call has ever found an outer call of this circuit. */
  private nests = false;

  /** Finds the innermost marked call of this circuit around the current code. */
  findOuter(): Ticket | undefined {
    if (this.marked === 0) return undefined;
    let outer = runningCalls();
    while (outer && outer.nesting !== this) outer = outer.next;
    if (outer) this.nests = true;
    return outer?.ticket;
  }

  /** Decides whether an admitted call is marked. `isLimited` says that the circuit sheds calls. */
  begin(ticket: Ticket, isLimited: boolean): void {
    if (!ticket.canShare) return;
    const isSample = ++this.calls >= this.nextSample;
    // A fixed interval could hit only the inner calls of a program that alternates.
    if (isSample && this.calls >= SAMPLE)
      this.nextSample = this.calls + Math.round(SAMPLE * between(0.5, 1.5));
    ticket.isMarked = isSample || isLimited || this.nests || ticket.isOfProbe;
    if (ticket.isMarked) this.marked++;
  }

  /** Runs the function of a marked call. All code that it starts is inside the call. */
  run<Args extends unknown[], T>(ticket: Ticket, action: (...args: Args) => T, ...args: Args): T {
    return around.run({ nesting: this, ticket, next: runningCalls() }, action, ...args);
  }

  /** Removes the mark of a call that has nothing left to share, after its end or an item. */
  release(ticket: Ticket): void {
    if (!ticket.isMarked || ticket.canShare) return;
    ticket.isMarked = false;
    this.marked--;
  }
}

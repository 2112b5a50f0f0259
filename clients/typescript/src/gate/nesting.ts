/** Tells whether a call is made inside a running call of its circuit. */

import { AsyncLocalStorage } from "node:async_hooks";

import type { Ticket } from "./ticket.js";

interface Outer {
  readonly nesting: Nesting;
  readonly ticket: Ticket;
}

/** The calls around the current task that lend a permit or a place, of any circuits. */
const around = new AsyncLocalStorage<readonly Outer[]>();
let allLenders = 0;

export class Nesting {
  private lenders = 0;

  /** The innermost running call of this circuit around the current task. */
  get outer(): Ticket | undefined {
    if (this.lenders === 0) return undefined;
    return around.getStore()?.find(({ nesting, ticket }) => nesting === this && ticket.running)?.ticket;
  }

  /** Each admitted call that `lends` needs this and `end`, once. */
  begin(): void {
    this.lenders++;
    allLenders++;
  }

  /** Runs the action of a call that `lends`. All that it starts is inside it, until it ends. */
  run<T>(ticket: Ticket, action: () => T): T {
    const own = { nesting: this, ticket };
    const running = around.getStore()?.filter((outer) => outer.ticket.running);
    return around.run(running ? [own, ...running] : [own], action);
  }

  end(): void {
    this.lenders--;
    // An enabled storage makes each promise of the process slower.
    if (--allLenders === 0) around.disable();
  }
}

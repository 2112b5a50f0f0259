/** Tells whether a call is made inside a running call of its circuit. */

import { AsyncLocalStorage } from "node:async_hooks";

import type { Ticket } from "./ticket.js";

interface Outer {
  readonly nesting: Nesting;
  readonly ticket: Ticket;
}

/** The calls around the current task that share a permit or a slot, of any circuits. */
const around = new AsyncLocalStorage<readonly Outer[]>();
let allSharing = 0;

export class Nesting {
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

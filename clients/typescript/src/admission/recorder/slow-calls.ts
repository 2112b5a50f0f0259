/**
 * Counts a call at the moment when it becomes slow, because a call that hangs never ends. Stalls
 * delay that moment. See "Items" and "Stalls" in docs/internals/protocol.md.
 */

import type { Clock } from "../../base/clock.js";
import type { Ticket } from "../ticket.js";

export class SlowCalls {
  /** Each call with the time at which it becomes slow, if the process does not stall. */
  private readonly running = new Map<Ticket, number>();
  /** The timer, which is set for the earliest time at which a call can become slow. */
  private check: { at: number; cancel: () => void } | undefined;

  constructor(
    private readonly clock: Clock,
    private readonly onSlow: (ticket: Ticket, now: number) => void,
  ) {}

  /** Watches a call that becomes slow after `limit` milliseconds. */
  add(ticket: Ticket, limit: number): void {
    this.running.set(ticket, ticket.began + limit);
    this.checkAt(ticket.began + limit, ticket.began);
  }

  /** Stops watching a call, and counts it if it has become slow before the timer fired. */
  remove(ticket: Ticket, now: number): void {
    if (this.running.size === 0) return;
    const isSlow = now >= this.dueAt(ticket, now);
    this.running.delete(ticket);
    if (isSlow) this.onSlow(ticket, now);
  }

  /** When the call becomes slow, with the time added for which the dependency is not to blame. */
  private dueAt(ticket: Ticket, now: number): number {
    const excused = this.clock.stalls.total - ticket.stalledBefore + ticket.unreadTime(now);
    return (this.running.get(ticket) ?? Infinity) + excused;
  }

  private checkAt(at: number, now: number): void {
    if (at >= (this.check?.at ?? Infinity)) return;
    this.check?.cancel();
    this.check = { at, cancel: this.clock.after(at - now, () => this.checkAll()) };
  }

  private checkAll(): void {
    const now = this.clock.now();
    this.check = undefined;
    for (const ticket of this.running.keys()) {
      if (now < this.dueAt(ticket, now)) this.checkAt(this.dueAt(ticket, now), now);
      else this.remove(ticket, now);
    }
  }
}

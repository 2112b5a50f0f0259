/** Notices when running calls become slow: "Slow calls" in docs/internals/protocol.md. */

import type { Clock } from "../base/clock.js";
import type { Ticket } from "./ticket.js";

export class SlowCalls {
  private readonly running = new Set<Ticket>();
  private check: { at: number; cancel: () => void } | undefined;

  constructor(
    private readonly clock: Clock,
    private readonly onSlow: (ticket: Ticket, now: number) => void,
  ) {}

  add(ticket: Ticket, limit: number): void {
    ticket.slowAt = ticket.began + limit;
    this.running.add(ticket);
    this.checkAt(ticket.slowAt, ticket.began);
  }

  /** The call has ended, perhaps before the timer could find it slow. */
  remove(ticket: Ticket, now: number): void {
    if (ticket.slowAt === Infinity || !this.running.delete(ticket)) return;
    if (now >= this.dueAt(ticket)) this.onSlow(ticket, now);
  }

  /** A stall of the process makes no call slow. */
  private dueAt(ticket: Ticket): number {
    return ticket.slowAt + this.clock.stalls.total - ticket.stalledBefore;
  }

  private checkAt(at: number, now: number): void {
    if (at >= (this.check?.at ?? Infinity)) return;
    this.check?.cancel();
    this.check = { at, cancel: this.clock.after(at - now, () => this.checkAll()) };
  }

  private checkAll(): void {
    const now = this.clock.now();
    this.check = undefined;
    for (const ticket of this.running) {
      if (now < this.dueAt(ticket)) this.checkAt(this.dueAt(ticket), now);
      else this.remove(ticket, now);
    }
  }
}

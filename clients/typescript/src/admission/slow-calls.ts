/**
 * Notices when running calls become slow.
 *
 * A call is *slow* from the moment at which it has run for the policy's `slow_call_duration`. The
 * client must count it at that moment, because a call that hangs may never end. So one timer
 * watches all running calls of a circuit. Each call is represented by its `Ticket`, the record that
 * it got at its admission.
 *
 * A *stall* is a time in which the process did not run, as in a long garbage collection. It is not
 * the dependency's fault, so its length is added to the time that a call may take. For example,
 * `slow_call_duration` is 1 s, and the process stalls for 0.4 s during a call. That call becomes
 * slow after 1 + 0.4 = 1.4 s.
 *
 * See "Slow calls" in docs/internals/protocol.md.
 */

import type { Clock } from "../base/clock.js";
import type { Ticket } from "./ticket.js";

export class SlowCalls {
  private readonly running = new Set<Ticket>();
  /** The timer, which is set for the earliest time at which a call can become slow. */
  private check: { at: number; cancel: () => void } | undefined;

  constructor(
    private readonly clock: Clock,
    private readonly onSlow: (ticket: Ticket, now: number) => void,
  ) {}

  /** Watches a call that becomes slow after `limit` milliseconds. */
  add(ticket: Ticket, limit: number): void {
    ticket.slowAt = ticket.began + limit;
    this.running.add(ticket);
    this.checkAt(ticket.slowAt, ticket.began);
  }

  /**
   * Stops watching a call. If the call is slow, it is counted here, because a slow call can end
   * before the timer fires.
   */
  remove(ticket: Ticket, now: number): void {
    if (ticket.slowAt === Infinity || !this.running.delete(ticket)) return;
    if (now >= this.dueAt(ticket)) this.onSlow(ticket, now);
  }

  /** When the call becomes slow, with the stalls since its start added. */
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

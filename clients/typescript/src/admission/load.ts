/**
 * Counts and limits the running calls of an adaptive circuit. Times are in milliseconds. See
 * "Limit" in docs/internals/protocol.md.
 */

import { soon } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { SHARED_SLOT, type Ticket } from "./ticket.js";

/** The period of a cohort while no limit states one. */
const DEFAULT_COHORT_TIME = 600_000;
/** The largest number that a field of the load can have in a report. */
const LARGEST = 2 ** 32 - 1;

export class Load {
  limit: wire.Limit | undefined;
  /** The timeout of the last call that had a known one, or 0. */
  private timeout = 0;
  /** The last call was a stream, so the next one will probably not be limited by its `timeout`. */
  private expectsStream = false;
  /** The current cohort and the previous one. */
  private young = { running: 0 };
  private old = { running: 0 };
  /** The length of a cohort's period, and the start of the current one. */
  private cohortTime = DEFAULT_COHORT_TIME;
  private cohortBegan = 0;
  /** A random number from 0 to 1. It is added to `running` before that is rounded down to slots. */
  private rounding = Math.random();
  /** The result of the check of `share`, if `wouldAdmit` has made it for the next call. */
  private drawn: boolean | undefined;
  /** The content of the token bucket, as of the time `filledAt`. */
  private tokens = 1;
  private filledAt = 0;
  /** How long the last success took. */
  private success = 0;
  /**
   * How long the last call ran that timed out. While no timeout is known, this is reported as a
   * guess. A success that takes longer shows that the guess is wrong, and clears it.
   */
  private timedOut = 0;

  follow(limit: wire.Limit | undefined, now: number): void {
    this.advance(now);
    this.limit = limit;
    const longest = limit?.max_call_ms ?? 0;
    this.cohortTime = longest > 0 ? longest : DEFAULT_COHORT_TIME;
    // With a shorter period, calls that have just begun would otherwise lose their slots.
    this.cohortBegan = Math.max(this.cohortBegan, now - this.cohortTime);
  }

  noteTimeout(timeout: number): void {
    if (!this.expectsStream) this.timeout = timeout;
  }

  /** A call has returned a stream, whose first item has only this limit. It can be `Infinity`. */
  noteStream(streamTimeout: number): void {
    this.timeout = streamTimeout < Infinity ? streamTimeout : 0;
    this.expectsStream = true;
  }

  /** Whether a call passes, and has taken a token. Without a limit, `share` is the only check. */
  admits(now: number, share: number): boolean {
    const passes = (this.drawn ?? this.draw(share)) && this.hasCapacity(now);
    this.drawn = undefined;
    if (passes && this.limit) this.tokens--;
    return passes;
  }

  /**
   * Whether a call would pass now. The random check is kept in `drawn`, or a program that asks
   * first would have to be lucky twice. A yes lasts until the next call, and a no until the program
   * awaits something.
   */
  wouldAdmit(now: number, share: number): boolean {
    if (this.drawn === undefined) {
      this.drawn = this.draw(share);
      if (!this.drawn) soon(() => (this.drawn = this.drawn === true ? true : undefined));
    }
    return this.drawn && this.hasCapacity(now);
  }

  begin(ticket: Ticket): void {
    ticket.cohort = ticket.slotOwner ? SHARED_SLOT : this.young;
    if (!ticket.slotOwner) this.young.running++;
  }

  /**
   * Frees the slot of a call, and remembers the duration of a success or a timeout. For a stream,
   * that happens at its first item.
   */
  end(ticket: Ticket, outcome: "success" | "ignored" | Failure, now: number): void {
    if (!ticket.cohort) return;
    if (ticket.cohort !== SHARED_SLOT) {
      ticket.cohort.running--;
      if (this.limit) this.rounding = Math.random();
    }
    ticket.cohort = undefined;
    const took = now - ticket.began - ticket.unreadTime(now);
    if (outcome === "success") {
      if (ticket.clientError) return;
      this.expectsStream = ticket.returnedAt !== undefined;
      this.success = Math.max(took, 0.001);
      if (took > this.timedOut) this.timedOut = 0;
    } else if (outcome !== "ignored" && outcome.isTimeout) this.timedOut = took;
  }

  /** The load for a report. `share` is that of sampling, and not that of the limit. */
  state(share: number, now: number): wire.Load {
    return {
      running: this.advance(now),
      success_us: Math.min(Math.ceil(this.success * 1000), LARGEST),
      timeout_ms: Math.min(Math.ceil(this.timeout || this.timedOut), LARGEST),
      share,
    };
  }

  private draw(share: number): boolean {
    return Math.random() < (this.limit ? (this.limit.share ?? 0) : share);
  }

  private hasCapacity(now: number): boolean {
    if (!this.limit) return true;
    const slots = Math.max(1, Math.floor((this.limit.running ?? 0) + this.rounding));
    return this.advance(now) < slots && this.tokens >= 1;
  }

  /** Refills the token bucket and ages the cohorts. Returns the number of running calls. */
  private advance(now: number): number {
    const rate = this.limit?.rate ?? 0;
    this.tokens = rate ? Math.min(2 + rate / 2, this.tokens + (rate * (now - this.filledAt)) / 1000) : 1;
    this.filledAt = now;
    const age = now - this.cohortBegan;
    if (age >= this.cohortTime) {
      this.old = age < 2 * this.cohortTime ? this.young : { running: 0 };
      this.young = { running: 0 };
      this.cohortBegan = now - (age % this.cohortTime);
    }
    return this.young.running + this.old.running;
  }
}

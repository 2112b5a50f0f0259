/** Counts and limits the running calls of one circuit: "Limit" in docs/internals/protocol.md. */

import { soon } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { SHARED_SLOT, type Ticket } from "./ticket.js";

const DEFAULT_COHORT_TIME = 600_000;
const LARGEST = 2 ** 32 - 1;

export class Load {
  limit: wire.Limit | undefined;
  /** The last known time limit of a call. */
  timeout = 0;
  /** A cohort has the calls that began in one `cohortTime`. Only the last two cohorts count. */
  private young = { running: 0 };
  private old = { running: 0 };
  private cohortTime = DEFAULT_COHORT_TIME;
  private cohortBegan = 0;
  /** Decides whether the fraction of the limit is a slot. */
  private rounding = Math.random();
  /** The draw of `wouldAdmit`, which the next call takes instead of its own. */
  private drawn: boolean | undefined;
  private tokens = 1;
  private filledAt = 0;
  private success = 0;
  /** The guess for an unknown time limit. A success that takes longer refutes it. */
  private timedOut = 0;

  follow(limit: wire.Limit | undefined, now: number): void {
    this.advance(now);
    this.limit = limit;
    const longest = limit?.max_call_ms ?? 0;
    this.cohortTime = longest > 0 ? longest : DEFAULT_COHORT_TIME;
    // A shorter `cohortTime` must not forget the calls that have just begun.
    this.cohortBegan = Math.max(this.cohortBegan, now - this.cohortTime);
  }

  /** Takes a token if the call passes. A limit replaces `share`, the share of the shedding. */
  admits(now: number, share: number): boolean {
    const passes = (this.drawn ?? this.draw(share)) && this.hasRoom(now);
    this.drawn = undefined;
    if (passes && this.limit) this.tokens--;
    return passes;
  }

  /**
   * Whether a call would pass now. The question draws with the same probability as a call. A yes
   * stays until the next call. A no stays until the program awaits something, so that a second
   * question gains nothing.
   */
  wouldAdmit(now: number, share: number): boolean {
    if (this.drawn === undefined) {
      this.drawn = this.draw(share);
      if (!this.drawn) soon(() => (this.drawn = this.drawn === true ? true : undefined));
    }
    return this.drawn && this.hasRoom(now);
  }

  begin(ticket: Ticket): void {
    ticket.cohort = ticket.slotOwner ? SHARED_SLOT : this.young;
    if (!ticket.slotOwner) this.young.running++;
  }

  end(ticket: Ticket, outcome: "success" | "ignored" | Failure): void {
    if (!ticket.cohort) return;
    if (ticket.cohort !== SHARED_SLOT) {
      ticket.cohort.running--;
      if (this.limit) this.rounding = Math.random();
    }
    ticket.cohort = undefined;
    const took = ticket.endedAt - ticket.began;
    if (outcome === "success") {
      this.success = Math.max(took, 0.001);
      if (took > this.timedOut) this.timedOut = 0;
    } else if (outcome !== "ignored" && outcome.isTimeout) this.timedOut = took;
  }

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

  private hasRoom(now: number): boolean {
    if (!this.limit) return true;
    const slots = Math.max(1, Math.floor((this.limit.running ?? 0) + this.rounding));
    return this.advance(now) < slots && this.tokens >= 1;
  }

  /** Lets the time pass, and returns the running calls. */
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

/**
 * Counts and limits the running calls of an adaptive circuit.
 *
 * The cluster protects an overloaded dependency with a *limit* on the calls that each client runs
 * at a time. Each running call takes one *slot*. To find the limit, the cluster needs each client's
 * *load*: its running calls, the duration of its last success, and the timeout of its calls.
 *
 * A call must pass three checks of the limit:
 *
 * - `share` is the probability with which it passes.
 * - `running` is the number of slots, and can be a fraction. With 2.4, the client has three slots
 *   with a probability of 40 %, and otherwise two. It draws again only when a call ends, so asking
 *   again gains nothing. There is always at least one slot.
 * - `rate`, unless it is 0, is the calls a second. A token bucket enforces it.
 *
 * A call that never ends must not keep its slot. So calls are counted in *cohorts*, one for each
 * interval of the limit's `max_call_ms`, and only the last two cohorts count. With 2 s, a call that
 * hangs loses its slot after 2 to 4 s. A call inside another call of the same circuit shares that
 * call's slot, and is in no such cohort.
 *
 * Times are in milliseconds. See "Limit" in docs/internals/protocol.md.
 */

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
  /** A random number from 0 to 1 that rounds the limit to whole slots. */
  private rounding = Math.random();
  /** Whether `wouldAdmit` has passed the check of the share. The next call takes that result. */
  private drawn: boolean | undefined;
  private tokens = 1;
  private filledAt = 0;
  /** How long the last success took. */
  private success = 0;
  /**
   * How long the last call took that timed out. This is the guess for an unknown time limit, until
   * a success takes longer.
   */
  private timedOut = 0;

  /** Takes over the limit that the cluster has sent, or its absence. */
  follow(limit: wire.Limit | undefined, now: number): void {
    this.advance(now);
    this.limit = limit;
    const longest = limit?.max_call_ms ?? 0;
    this.cohortTime = longest > 0 ? longest : DEFAULT_COHORT_TIME;
    // A shorter `cohortTime` must not forget the calls that have just begun.
    this.cohortBegan = Math.max(this.cohortBegan, now - this.cohortTime);
  }

  /**
   * Whether a call passes. If so, it has taken a token of the bucket. Without a limit, the call
   * passes with the probability `share`.
   */
  admits(now: number, share: number): boolean {
    const passes = (this.drawn ?? this.draw(share)) && this.hasRoom(now);
    this.drawn = undefined;
    if (passes && this.limit) this.tokens--;
    return passes;
  }

  /**
   * Whether a call would pass now, for programs that ask before they call. Question and call share
   * one random draw, so that the call need not be lucky twice. A yes stays until the next call. A
   * no stays until the program awaits something, so that a second question gains nothing.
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

  /** Frees the slot of a call, and remembers the duration of a success or a timeout. */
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

  /** The load for a report. `share` is the share of successes that the client samples. */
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

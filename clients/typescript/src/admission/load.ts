/**
 * Counts and limits the running calls of an adaptive circuit.
 *
 * The cluster protects an overloaded dependency with a *limit* on the calls that each client runs
 * at a time. Each running call takes one place under that limit, a *slot*. To find the right limit,
 * the cluster needs each client's *load*: the number of its running calls, the duration of its last
 * success, and the timeout of its calls.
 *
 * A limit has three fields, and a call must pass the check of each:
 *
 * - `share` is the fraction of the calls that pass. With 0.25, a random quarter of them passes.
 * - `running` is the number of slots, and a call needs a free one. A fraction is rounded at random:
 *   2.4 gives three slots with a probability of 40 %, and otherwise two. The client rounds anew
 *   only when a call ends, so a rejected caller gains nothing by trying again at once. There is
 *   always at least one slot.
 * - `rate` is the most calls a second, or 0 for any number. A token bucket enforces it: the bucket
 *   gains `rate` tokens a second, and each call takes one.
 *
 * A call that never ends must not keep its slot for ever. So the client divides time into
 * intervals, whose length is the limit's field `max_call_ms`. The running calls that began in one
 * interval are a *cohort*. Only the current cohort (*young*) and the previous one (*old*) take
 * slots. With intervals of 2 s, a call that hangs keeps its slot for the rest of its own interval
 * and for the next one, so for 2 to 4 s.
 *
 * An *inner* call is one that begins inside another call of the same circuit. It uses the slot of
 * that outer call, and does not count as running.
 *
 * Times are in milliseconds. See "Limit" in docs/internals/protocol.md.
 */

import { soon } from "../base/time.js";
import type * as wire from "../base/wire.js";
import type { Failure } from "../outcome/failure.js";
import { SHARED_SLOT, type Ticket } from "./ticket.js";

/** The length of an interval while no limit states one. */
const DEFAULT_COHORT_TIME = 600_000;
/** The largest number that a field of the load can have in a report. */
const LARGEST = 2 ** 32 - 1;

export class Load {
  limit: wire.Limit | undefined;
  /** The timeout of the last call that had a known one, or 0. */
  timeout = 0;
  /** The current cohort and the previous one. */
  private young = { running: 0 };
  private old = { running: 0 };
  /** The length of an interval, and the start of the current one. */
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

  /** Takes over the limit that the cluster has sent, or its absence. */
  follow(limit: wire.Limit | undefined, now: number): void {
    this.advance(now);
    this.limit = limit;
    const longest = limit?.max_call_ms ?? 0;
    this.cohortTime = longest > 0 ? longest : DEFAULT_COHORT_TIME;
    // If the new limit has shorter intervals, the young cohort could count as two intervals old.
    // Its calls would then lose their slots, although some have just begun.
    this.cohortBegan = Math.max(this.cohortBegan, now - this.cohortTime);
  }

  /**
   * Whether a call passes the three checks. If so, it has taken a token of the bucket.
   *
   * The cluster can also admit a fraction of the calls without setting a limit. The parameter
   * `share` is that fraction, and is then the only check.
   */
  admits(now: number, share: number): boolean {
    const passes = (this.drawn ?? this.draw(share)) && this.hasRoom(now);
    this.drawn = undefined;
    if (passes && this.limit) this.tokens--;
    return passes;
  }

  /**
   * Whether a call would pass now. This is for programs that ask before they call.
   *
   * The check of `share` is random. If the question and the call each made it, a call would have to
   * be lucky twice. So the result is kept in `drawn`. A yes is kept until the next call uses it. A
   * no is kept until the program awaits something, so asking again at once gains nothing.
   */
  wouldAdmit(now: number, share: number): boolean {
    if (this.drawn === undefined) {
      this.drawn = this.draw(share);
      if (!this.drawn) soon(() => (this.drawn = this.drawn === true ? true : undefined));
    }
    return this.drawn && this.hasRoom(now);
  }

  /**
   * Counts an admitted call as running. `ticket` is the record of that call. An inner call has a
   * `slotOwner`, and gets the marker `SHARED_SLOT` in place of a cohort.
   */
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

  /**
   * Returns the load, for a report to the cluster. The parameter `share` is unrelated to the
   * limit's field. It is the fraction of its successes that the client reports at once.
   */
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

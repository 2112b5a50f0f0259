/**
 * Counts the calls that get no answer, for the status of the circuit. Times are in milliseconds.
 * See "Cancelled calls" in docs/internals/protocol.md.
 */

import type * as wire from "../base/wire.js";
import type { Taken } from "./recorder/outcomes.js";
import { MIN_WAIT, Throttle } from "./throttle.js";
import type { Ticket } from "./ticket.js";

/**
 * Regular reports closer together than this, as by a flush, say nothing about a lack of answers.
 */
const MIN_CHECK = 500;
/** Calls that still run are reported again after this time. */
const REPEAT = 10_000;
/**
 * They are forgotten if nothing changes for this long, because a program can fail to end a call.
 */
const FORGET = 600_000;

export class Unanswered {
  /** Undefined until a call is cancelled after the last answer. */
  throttle: Throttle | undefined;
  private running = 0;
  /** The calls that were cancelled since the last answer. */
  private cancelled = 0;
  /** Whether a call was answered since the last check, and whether calls waited at that check. */
  private hasAnswer = false;
  private hadCalls = false;
  private checkedAt = -Infinity;
  /** What was last reported, with the times of its first and of its last report. */
  private reported: { running: number; cancelled: number; firstAt: number; lastAt: number } | undefined;

  get hasCalls(): boolean {
    return this.running + this.cancelled > 0;
  }

  begin(): void {
    this.running++;
  }

  /** Follows the first answer of a call: a success, a failure or the first item of a stream. */
  onAnswer(): void {
    if (this.running > 0) this.running--;
    this.hasAnswer = true;
    this.cancelled = 0;
    this.throttle = undefined;
  }

  /** Follows an ignored call that has had no answer. */
  onIgnored(ticket: Ticket, now: number): void {
    if (ticket.running && this.running > 0) this.running--;
    if (!ticket.isAbandoned || now - ticket.began < MIN_WAIT) return this.throttle?.onOtherEnd();
    this.cancelled++;
    (this.throttle ??= new Throttle()).onCancel(ticket.began, now);
  }

  /** The item that a regular report must have, if any. */
  take(name: wire.Name, now: number): Taken[] {
    if (now < this.checkedAt + MIN_CHECK) return [];
    const { running, cancelled, reported } = this;
    const isSilent = !this.hasAnswer && this.hadCalls && this.hasCalls;
    [this.hasAnswer, this.hadCalls, this.checkedAt] = [false, this.hasCalls, now];
    if (!isSilent) {
      this.reported = undefined;
      return [];
    }
    if (reported?.running !== running || reported.cancelled !== cancelled) {
      this.reported = { running, cancelled, firstAt: now, lastAt: now };
    } else if (now >= reported.firstAt + FORGET) {
      this.running = 0;
      return [];
    } else if (running === 0 || now < reported.lastAt + REPEAT) {
      return [];
    } else {
      reported.lastAt = now;
    }
    return [{ began: now, item: { name, generation: 0, summary: {}, unanswered: { running, cancelled } } }];
  }
}

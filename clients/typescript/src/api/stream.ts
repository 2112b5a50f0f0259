/**
 * A call that goes on while its caller reads a stream. This module counts the items and the end,
 * and limits the waits. `iterators.ts` and `bodies.ts` show it what the reader does. See
 * docs/guide/streams.md. Times are in milliseconds.
 */

import { TimeoutError } from "../base/errors.js";
import { afterProgramTime } from "../base/time.js";
import { hasCause } from "../outcome/error-source.js";
import type { Finisher } from "./finisher.js";

/** If nobody begins to read within this time, the caller has only wanted the headers. */
const UNREAD = 1000;
/** A reader that asks for no item for this long has dropped its stream. */
const DROPPED = 30_000;

interface Source {
  /** The work begins only with the first read, so an unread stream shows nothing. */
  readonly isLazy: boolean;
  /** Ends the work after a timeout. */
  cancel(error: TimeoutError): Promise<unknown>;
  onUnread?(): void;
}

/** How a reader asks for the next result. */
interface Step {
  /** The reader stops early. The list has the error that it throws into the stream, if any. */
  readonly leavesWith?: unknown[] | undefined;
  /** The stream had already failed, so a timeout has passed in the reader's own time. */
  readonly isLate?: boolean;
}

export class Stream {
  /** Set when `streamTimeout` has ended the stream. */
  error: TimeoutError | undefined;
  private source: Source | undefined;
  /** Rejects each wait of the reader. */
  private readonly waits = new Set<(error: unknown) => void>();
  /** When the reader counts as gone, unless it asks for an item before. */
  private goneAt = 0;
  private cancelReaderTimer: (() => void) | undefined;
  private cancelTimeout: (() => void) | undefined;

  constructor(
    private readonly finisher: Finisher,
    /** Aborts the signal that the action has got. */
    private readonly controller: AbortController | undefined,
  ) {}

  /** The caller gets the stream now. */
  handOver(source: Source): void {
    const { gate, ticket, rules } = this.finisher;
    this.source = source;
    ticket.returnedAt = gate.context.clock.now();
    gate.recorder.load.noteStream(rules.streamTimeout);
    this.setTimers();
  }

  /** Waits for `work`, but rejects if no item arrives for `streamTimeout`. */
  limit<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const endWait = (): unknown => this.waits.delete(reject) && this.setTimers();
      this.waits.add(reject);
      this.setTimers();
      work.then(
        (result) => (endWait(), resolve(result)),
        (error: unknown) => (endWait(), reject(error)),
      );
    });
  }

  /** Gets the next result for the reader, and counts it. */
  async read<Next extends { done?: boolean }>(advance: () => Promise<Next>, step: Step): Promise<Next> {
    const { gate, ticket, signal } = this.finisher;
    const { leavesWith, isLate = false } = step;
    const tooLate = isLate || !!signal?.aborted;
    const fail = (error: unknown): void => {
      const mistaken = leavesWith?.some(
        (given) => error === given || hasCause(error, (link) => link === given),
      );
      if (ticket.running) this.finisher.endWithError(error, tooLate, mistaken);
      this.setTimers();
    };
    if (!leavesWith) ticket.readAt ??= gate.context.clock.now();
    try {
      const work = Promise.resolve(ticket.isMarked ? gate.nesting.run(ticket, advance) : advance());
      const next = await (leavesWith ? work : this.limit(work));
      if (!next.done) this.item();
      else if (leavesWith) this.leave();
      // Some SDKs end an aborted stream without an error.
      else if (signal?.aborted && !(tooLate && ticket.items)) fail(signal.reason);
      else this.end("success");
      return next;
    } catch (error) {
      fail(error);
      throw error;
    }
  }

  item(): void {
    this.finisher.gate.item(this.finisher.ticket);
    this.setTimers();
  }

  end(outcome: "success" | "ignored"): void {
    this.finisher.end(outcome);
    this.setTimers();
  }

  /** The reader has stopped early. An unanswered wait does not count as a success. */
  leave(): void {
    this.end(this.finisher.ticket.items || this.isUnread ? "success" : "ignored");
  }

  /** Whether the dependency has answered with a stream that the caller has not asked to read. */
  private get isUnread(): boolean {
    return this.finisher.ticket.readAt === undefined && !this.source?.isLazy;
  }

  /** Times the dependency while the reader waits, and otherwise the reader. */
  private setTimers(): void {
    const { gate, ticket, rules } = this.finisher;
    const { clock } = gate.context;
    this.cancelTimeout?.();
    this.cancelTimeout = undefined;
    if (!ticket.running) this.cancelReaderTimer?.();
    if (this.waits.size === 0 && this.source && ticket.running) {
      const delay = this.isUnread ? UNREAD : DROPPED;
      this.goneAt = clock.now() + delay;
      if (!this.cancelReaderTimer) this.awaitReader(delay);
    } else if (this.waits.size > 0 && rules.streamTimeout < Infinity) {
      const now = clock.now();
      const spent = ticket.items || !ticket.running ? 0 : now - ticket.began - ticket.unreadTime(now);
      this.cancelTimeout = afterProgramTime(Math.max(rules.streamTimeout - spent, 0), () => this.timeOut());
    }
  }

  /** A new timer would cost more than the rest of an item, so this one only moves when it fires. */
  private awaitReader(delay: number): void {
    const { clock } = this.finisher.gate.context;
    const { goneAt } = this;
    this.cancelReaderTimer = clock.after(delay, () => {
      this.cancelReaderTimer = undefined;
      if (this.waits.size > 0) return;
      if (this.goneAt > goneAt) return this.awaitReader(this.goneAt - clock.now());
      if (this.isUnread) this.source?.onUnread?.();
      this.leave();
    });
  }

  private timeOut(): void {
    const error = (this.error = new TimeoutError(this.finisher.rules.streamTimeout));
    for (const reject of this.waits) reject(error);
    this.waits.clear();
    this.controller?.abort(error);
    // The reader gets the timeout, so an error of the cleanup has no receiver.
    this.source?.cancel(error).catch(() => undefined);
  }
}

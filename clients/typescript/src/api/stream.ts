/**
 * A call that goes on while its caller reads a stream. This module counts the items and the end,
 * and limits the waits. `iterators.ts` and `bodies.ts` show it what the reader does. See
 * docs/guide/streams.md. Times are in milliseconds.
 */

import type { Gate } from "../admission/gate.js";
import type { Ticket } from "../admission/ticket.js";
import { TimeoutError } from "../base/errors.js";
import { isCausedBy } from "../outcome/classifier.js";
import type { Finisher } from "./finisher.js";

/** If nobody begins to read within this time, the caller has only wanted the headers. */
const UNREAD = 1000;
/** A reader that asks for no item for this long has dropped its stream. */
const DROPPED = 30_000;

export interface StreamPlan {
  readonly finisher: Finisher;
  /** The longest wait for an item, or `Infinity`. */
  readonly streamTimeout: number;
  /** The caller's signal is an option of the call. It ends a wait, and aborts the action's one. */
  readonly obeysSignal: boolean;
  /** Whether the error that ends the call is the caller's own, whatever it looks like. */
  readonly isMistake?: (() => boolean) | undefined;
}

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
  private cancelTimer: (() => void) | undefined;

  constructor(
    private readonly gate: Gate,
    private readonly ticket: Ticket,
    private readonly plan: StreamPlan,
    private readonly args: unknown[],
    private readonly signal: AbortSignal | undefined,
    /** Aborts the signal that the action has got. */
    private readonly controller: AbortController | undefined,
  ) {}

  /** The caller gets the stream now. */
  handOver(source: Source): void {
    this.source = source;
    this.ticket.returnedAt = this.gate.context.clock.now();
    this.gate.recorder.load.noteStream(this.plan.streamTimeout);
    this.setTimer();
  }

  /** Waits for `work`, but rejects if no item arrives for `streamTimeout`. */
  limit<T>(work: Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    this.waits.add(reject);
    this.setTimer();
    work.then(resolve, reject);
    return promise.finally(() => {
      this.waits.delete(reject);
      this.setTimer();
    });
  }

  /** Gets the next result for the reader, and counts it. */
  async read<Next extends { done?: boolean }>(advance: () => Promise<Next>, step: Step): Promise<Next> {
    const { gate, ticket, plan, args, signal } = this;
    const { leavesWith, isLate = false } = step;
    const tooLate = isLate || !!signal?.aborted;
    const fail = (error: unknown): void => {
      const mistaken = leavesWith?.some((given) => isCausedBy(error, given)) ?? !!plan.isMistake?.();
      const circumstances = { args, signal, tooLate, obeysSignal: plan.obeysSignal, mistaken };
      if (ticket.running) plan.finisher.endWithError(gate, ticket, error, circumstances);
      this.setTimer();
    };
    if (!leavesWith && ticket.readAt === Infinity) ticket.readAt = gate.context.clock.now();
    try {
      const work = Promise.resolve(ticket.canShare ? gate.nesting.run(ticket, advance) : advance());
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
    if (this.ticket.running) this.gate.item(this.ticket);
    this.setTimer();
  }

  end(outcome: "success" | "ignored"): void {
    if (this.ticket.running) this.plan.finisher.end(this.gate, this.ticket, outcome);
    this.setTimer();
  }

  /** The reader has stopped early. An unanswered wait does not count as a success. */
  leave(): void {
    this.end(this.ticket.items || this.isUnread ? "success" : "ignored");
  }

  /** Whether the dependency has answered with a stream that the caller has not asked to read. */
  private get isUnread(): boolean {
    return this.ticket.readAt === Infinity && !this.source?.isLazy;
  }

  /** A stream has one timer: for the dependency while the reader waits, and else for the reader. */
  private setTimer(): void {
    const { ticket, source, waits, plan } = this;
    const { clock } = this.gate.context;
    this.cancelTimer?.();
    this.cancelTimer = undefined;
    if (waits.size === 0 && source && ticket.running) {
      this.cancelTimer = clock.after(this.isUnread ? UNREAD : DROPPED, () => {
        if (this.isUnread) source.onUnread?.();
        this.leave();
      });
    } else if (waits.size > 0 && plan.streamTimeout < Infinity) {
      const now = clock.now();
      const spent = ticket.hasAnswer ? 0 : now - ticket.began - ticket.unreadTime(now);
      // A test can replace its fake timers before this one is cleared.
      const clear = clearTimeout;
      const timer = setTimeout(() => this.timeOut(), Math.max(plan.streamTimeout - spent, 0));
      this.cancelTimer = () => clear(timer);
    }
  }

  private timeOut(): void {
    const error = (this.error = new TimeoutError(this.plan.streamTimeout));
    for (const reject of this.waits) reject(error);
    this.controller?.abort(error);
    // The reader gets the timeout, so an error of the cleanup has no receiver.
    this.source?.cancel(error).catch(() => undefined);
  }
}

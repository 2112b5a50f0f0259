/**
 * Tracks the probes of this process in one half-open period, and their siblings: the calls that
 * begin together with a probe. Siblings are normally rejected. But a program that cancels all its
 * calls when one fails then cancels each probe, and the circuit never closes. Once this module has
 * seen that happen, it makes siblings wait for the probe.
 *
 * Times are in milliseconds. See "Probes" and "Siblings" in docs/internals/protocol.md.
 */

import type { Clock } from "../base/clock.js";
import type { RejectedError } from "../base/errors.js";
import type { Outcome } from "../base/hooks.js";
import { onAbort } from "../base/signals.js";

/** A call that begins before a probe is this old is its sibling. */
const SIBLING_AGE = 100;
/** The rejection of a sibling explains a cancellation that follows within this time. */
const CANCELLATION_CAUSE_WINDOW = 250;
/** After this many late rounds, the next probe is a trial. */
const LATE_ROUNDS = 3;
/** So many overdue siblings of a probe pass without a permit. */
const MAX_OVERDUE = 8;
/** After this time, siblings are overdue, and the offline breaker admits another probe. */
export const PROBE_WAIT_LIMIT = 30_000;

/** The ticket of a probe. */
interface Ticket {
  readonly began: number;
  readonly permit: string;
  readonly isProbing: boolean;
  readonly wasSlow: boolean;
}

interface SiblingRejection {
  readonly at: number;
  /** A fallback runs or has given a value, so the caller has no error. */
  isAnswered: boolean;
}

/** The errors with which siblings were rejected. */
const siblingRejections = new WeakMap<RejectedError, SiblingRejection>();

/**
 * Passes a fallback's `answer` on. Unless that fails, the rejection `error` cannot have caused a
 * cancellation.
 */
export function noteFallback<Result>(error: RejectedError, answer: Promise<Result>): Promise<Result> {
  const rejection = siblingRejections.get(error);
  if (!rejection) return answer;
  rejection.isAnswered = true;
  return answer.catch((thrown: unknown) => {
    rejection.isAnswered = false;
    throw thrown;
  });
}

class Probe {
  readonly rejections: SiblingRejection[] = [];
  /** The overdue siblings that were admitted. */
  passedSiblings = 0;
  isTrial = false;
  /** When the caller's signal aborted. The probe's function can end much later. */
  abortedAt = Infinity;
  /** Removes the listener of that signal. */
  unwatch: (() => void) | undefined;
  isCancelled = false;
  /** A probe that ran beside this one has already counted their late round. */
  isCounted = false;
  /** Whether the probe's outcome is in the report that waits for its answer. */
  sent = false;

  /**
   * A probe that has first waited as a sibling is near its deadline, so its cancellation proves
   * nothing.
   */
  constructor(readonly hasWaited: boolean) {}
}

export class Probes {
  /** A probe has failed because its inner call was not recognized. So all calls pass beside one. */
  hidesInnerCalls = false;
  /** The probes that run, or whose report has no answer yet. */
  private readonly pending = new Map<Ticket, Probe>();

  constructor(
    /** The count of late rounds. It is an object, so that later half-open periods can share it. */
    private readonly late = { rounds: 0 },
    /**
     * Whether siblings wait, after a rejection that has cancelled a probe, or after a successful
     * trial.
     */
    private readonly siblings = { wait: false },
  ) {}

  /** The tracker for the offline breaker's next half-open period, which keeps all evidence. */
  next(): Probes {
    return new Probes(this.late, this.siblings);
  }

  /** The tracker for the next generation, which keeps only the late rounds. */
  nextGeneration(): Probes {
    return new Probes(this.late);
  }

  /** Remembers an admitted probe, and makes it a trial if one is due. `signal` is its caller's. */
  begin(ticket: Ticket, hasWaited: boolean, signal?: AbortSignal, clock?: Clock): void {
    // A program can forget to end a probe. So drop the probes for which no sibling waits any more.
    this.forget((other) => other.began + SIBLING_AGE + PROBE_WAIT_LIMIT < ticket.began);
    const probe = new Probe(hasWaited);
    probe.isTrial = this.late.rounds >= LATE_ROUNDS;
    if (probe.isTrial) this.late.rounds = 0;
    if (signal && clock) probe.unwatch = onAbort(signal, () => (probe.abortedAt = clock.now()));
    this.pending.set(ticket, probe);
  }

  /** Whether all calls are admitted now, because each could be an inner call of a running probe. */
  coversCall(now: number): boolean {
    if (!this.hidesInnerCalls) return false;
    return [...this.pending.keys()].some(
      ({ isProbing, began }) => isProbing && now < began + PROBE_WAIT_LIMIT,
    );
  }

  /** Whether a call that began at `askedAt` is a sibling that must wait for a probe. */
  detains(askedAt: number): boolean {
    for (const [{ began }, { isTrial }] of this.pending) {
      if (askedAt < began + SIBLING_AGE && (this.siblings.wait || isTrial)) return true;
    }
    return false;
  }

  /** Counts an overdue sibling, and returns the probe beside which it may pass, if there is one. */
  letPass(askedAt: number): Ticket | undefined {
    for (const [ticket, probe] of this.pending) {
      if (!ticket.isProbing || askedAt >= ticket.began + SIBLING_AGE || probe.passedSiblings >= MAX_OVERDUE)
        continue;
      probe.passedSiblings++;
      return ticket;
    }
    return undefined;
  }

  /** Notes the rejection of a call in each probe whose sibling it is. */
  onRejected(error: RejectedError, askedAt: number, now: number): void {
    const rejection = { at: now, isAnswered: false };
    for (const [{ began }, probe] of this.pending) {
      if (askedAt >= began + SIBLING_AGE || probe.hasWaited) continue;
      probe.rejections.push(rejection);
      siblingRejections.set(error, rejection);
    }
  }

  /**
   * Finds the cause of a probe's cancellation: a sibling's rejection, or else it is a late round.
   */
  onCancelled(ticket: Ticket, now: number): void {
    const probe = this.pending.get(ticket);
    if (!probe || probe.isCancelled) return;
    probe.isCancelled = true;
    // Only a rejection before the abort can have caused it.
    const cancelledAt = Math.min(probe.abortedAt, now);
    const earlier = probe.rejections.filter(({ at }) => at <= cancelledAt);
    if (earlier.some(({ at, isAnswered }) => !isAnswered && cancelledAt - at <= CANCELLATION_CAUSE_WINDOW)) {
      this.siblings.wait = true;
    } else if (earlier.length > 0 && !probe.isCounted) {
      this.late.rounds++;
      // The probes that run beside this one belong to the same round, and must not count it again.
      for (const each of this.pending.values()) each.isCounted = true;
    }
  }

  /** Handles the end of a probe. A success or a failure sets the count of late rounds to zero. */
  onEnd(ticket: Ticket, outcome: Outcome): void {
    const probe = this.pending.get(ticket);
    if (!probe) return;
    probe.unwatch?.();
    if (!probe.isCancelled && outcome !== "ignored") {
      this.late.rounds = 0;
      if (probe.isTrial && outcome === "success") this.siblings.wait = true;
    }
    // No report is awaited without a permit, and a slow probe was reported when it became slow.
    if (!ticket.permit || ticket.wasSlow) this.pending.delete(ticket);
  }

  /** Notes that the outcomes of all ended probes are on their way to the cluster. */
  onSent(): void {
    for (const [{ isProbing }, probe] of this.pending) probe.sent = !isProbing;
  }

  /** Forgets the probes whose report is answered now. Returns whether there were any. */
  onReported(): boolean {
    return this.forget((_, { sent }) => sent);
  }

  private forget(isOver: (ticket: Ticket, probe: Probe) => boolean): boolean {
    const { size } = this.pending;
    for (const [ticket, probe] of this.pending) {
      if (!isOver(ticket, probe)) continue;
      probe.unwatch?.();
      this.pending.delete(ticket);
    }
    return this.pending.size < size;
  }
}

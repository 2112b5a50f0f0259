/** The probes of this process in one half-open period: "Probes" in docs/internals/protocol.md. */

import type { Clock } from "../base/clock.js";
import type { RejectedError } from "../base/errors.js";
import type { Outcome } from "../base/hooks.js";
import { onAbort } from "../base/signals.js";

/** A call that begins before a probe is this old is its sibling. */
const SIBLING_AGE = 100;
/** The rejection of a sibling explains a cancellation that follows within this time. */
const BLAME_TIME = 250;
/** After so many rounds of other cancellations, the siblings of one probe wait. */
const LATE_ROUNDS = 3;
/** So many overdue siblings of a probe pass without a permit. */
const MAX_OVERDUE = 8;
/** After this time, a probe's siblings are overdue, and the offline breaker frees its slot. */
export const PROBE_WAIT_LIMIT = 30_000;

/** The ticket of a probe. */
interface Ticket {
  readonly began: number;
  readonly permit: string;
  readonly running: boolean;
  readonly wasSlow: boolean;
}

interface SiblingRejection {
  readonly at: number;
  /** A fallback runs or has given a value, so the caller has no error. */
  isAnswered: boolean;
}

/** The errors with which siblings were rejected. */
const siblingRejections = new WeakMap<RejectedError, SiblingRejection>();

/** Gives the `answer` of a fallback to `error`. Unless that fails, the error cancels no probe. */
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
  passedSiblings = 0;
  /** The probe's siblings wait because of the late rounds before it. */
  isTrial = false;
  /** When the caller's signal aborted. The probe's function can end much later. */
  abortedAt = Infinity;
  /** Removes the listener of that signal. */
  unwatch: (() => void) | undefined;
  isCancelled = false;
  /** A probe that ran beside this one has already counted their late round. */
  isCounted = false;
  /** Whether the probe's outcome is in the batch in flight. */
  sent = false;

  /** A call that has waited for another probe is near its deadline, so its end blames nothing. */
  constructor(readonly hasWaited: boolean) {}
}

export class Probes {
  /** A probe has ended with a rejection by its own circuit, so its inner calls lack its context. */
  hidesInnerCalls = false;
  /** The probes that run, or whose report has no answer yet. */
  private readonly pending = new Map<Ticket, Probe>();

  constructor(
    private readonly late = { rounds: 0 },
    /** Siblings wait once a rejection has cancelled a probe, as it would cancel the next one. */
    private readonly siblings = { wait: false },
  ) {}

  /** The probes of the same offline breaker after another pause. */
  next(): Probes {
    return new Probes(this.late, this.siblings);
  }

  /** The probes of another generation of a circuit that has not closed. */
  nextGeneration(): Probes {
    return new Probes(this.late);
  }

  begin(ticket: Ticket, hasWaited: boolean): void {
    // A program can forget to end a probe.
    this.forget((other) => other.began + SIBLING_AGE + PROBE_WAIT_LIMIT < ticket.began);
    const probe = new Probe(hasWaited);
    probe.isTrial = this.late.rounds >= LATE_ROUNDS;
    if (probe.isTrial) this.late.rounds = 0;
    this.pending.set(ticket, probe);
  }

  /** Notes when the signal of a probe's caller aborts. */
  watch(ticket: Ticket, signal: AbortSignal, clock: Clock): void {
    const probe = this.pending.get(ticket);
    if (probe) probe.unwatch = onAbort(signal, () => (probe.abortedAt = clock.now()));
  }

  /** Whether a call must be taken for one inside a probe. */
  coversCall(now: number): boolean {
    if (!this.hidesInnerCalls) return false;
    return [...this.pending.keys()].some(({ running, began }) => running && now < began + PROBE_WAIT_LIMIT);
  }

  /** Whether a call that cannot be a probe should wait for one. */
  detains(askedAt: number): boolean {
    for (const [{ began }, { isTrial }] of this.pending) {
      if (askedAt < began + SIBLING_AGE && (this.siblings.wait || isTrial)) return true;
    }
    return false;
  }

  /** Takes a slot for an overdue sibling. Returns the probe that had a slot left. */
  letPass(askedAt: number): Ticket | undefined {
    for (const [ticket, probe] of this.pending) {
      if (!ticket.running || askedAt >= ticket.began + SIBLING_AGE || probe.passedSiblings >= MAX_OVERDUE)
        continue;
      probe.passedSiblings++;
      return ticket;
    }
    return undefined;
  }

  /** A call that cannot be a probe gets this error. */
  onRejected(error: RejectedError, askedAt: number, now: number): void {
    const rejection = { at: now, isAnswered: false };
    for (const [{ began }, probe] of this.pending) {
      if (askedAt >= began + SIBLING_AGE || probe.hasWaited) continue;
      probe.rejections.push(rejection);
      siblingRejections.set(error, rejection);
    }
  }

  onCancelled(ticket: Ticket, now: number): void {
    const probe = this.pending.get(ticket);
    if (!probe || probe.isCancelled) return;
    probe.isCancelled = true;
    const cancelledAt = Math.min(probe.abortedAt, now);
    const earlier = probe.rejections.filter(({ at }) => at <= cancelledAt);
    if (earlier.some(({ at, isAnswered }) => !isAnswered && cancelledAt - at <= BLAME_TIME)) {
      this.siblings.wait = true;
    } else if (earlier.length > 0 && !probe.isCounted) {
      this.late.rounds++;
      for (const each of this.pending.values()) each.isCounted = true;
    }
  }

  onEnd(ticket: Ticket, outcome: Outcome): void {
    const probe = this.pending.get(ticket);
    if (!probe) return;
    probe.unwatch?.();
    if (!probe.isCancelled && outcome !== "ignored") {
      this.late.rounds = 0;
      if (probe.isTrial && outcome === "success") this.siblings.wait = true;
    }
    // No report follows the end of an offline probe, or of a slow one.
    if (!ticket.permit || ticket.wasSlow) this.pending.delete(ticket);
  }

  onSent(): void {
    for (const [{ running }, probe] of this.pending) probe.sent = !running;
  }

  /** Says whether the answered batch had a probe. */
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

/**
 * Tracks the probes of this process in one half-open period, and the calls beside them.
 *
 * A half-open circuit admits one call to test the dependency, the *probe*. Suppose that a program
 * starts three calls of the circuit together, and cancels all when one fails. The first becomes the
 * probe, the other two are rejected, and so the program cancels the probe. That repeats with each
 * probe, and the circuit never closes.
 *
 * A call that begins before a probe is 100 ms old is its *sibling*. The cure is that siblings wait
 * for the probe instead of being rejected. But a busy process always rejects some sibling, and
 * other programs want their rejections at once. So siblings wait only after evidence:
 *
 * - A probe is cancelled within 250 ms of the rejection of a sibling. The client *blames* that
 *   rejection, and siblings wait from then on. A rejection that a fallback has answered is not
 *   blamed, because its caller has seen no error.
 * - A probe is cancelled after such a rejection, but without blame. That is a *late round*. Probes
 *   that run at the same time are one round. After three rounds, the siblings of one probe wait as
 *   a *trial*. If that probe succeeds, siblings keep waiting.
 *
 * A sibling that has waited too long is *overdue*. Eight of those pass beside each probe, because
 * their rejection would still cancel it.
 *
 * A probe of the cluster has a *permit*, the cluster's permission. A probe of the *offline
 * breaker*, which decides in this process while the cluster cannot, has none. Times are in
 * milliseconds. See "Probes" in docs/internals/protocol.md.
 */

import type { Clock } from "../base/clock.js";
import type { RejectedError } from "../base/errors.js";
import type { Outcome } from "../base/hooks.js";
import { onAbort } from "../base/signals.js";

/** A call that begins before a probe is this old is its sibling. */
const SIBLING_AGE = 100;
/** The rejection of a sibling explains a cancellation that follows within this time. */
const BLAME_TIME = 250;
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

/**
 * Notes that a fallback answers the rejection `error`, and passes its `answer` on. The rejection is
 * then not blamed for a cancelled probe, unless the fallback fails.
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
  /** Whether the probe's outcome is in the report that waits for its answer. */
  sent = false;

  /**
   * `hasWaited`: the call has waited for another probe. It is then near its deadline, so its
   * cancellation blames no rejection.
   */
  constructor(readonly hasWaited: boolean) {}
}

export class Probes {
  /**
   * Whether a probe has failed by a rejection of its own circuit. It has then made an inner call
   * that the client could not recognize, so all calls pass while a probe runs.
   */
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

  /** The probes after the cluster has changed the state, but has not closed the circuit. */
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

  /** Whether any call passes now, because it can be an inner call of a running probe. */
  coversCall(now: number): boolean {
    if (!this.hidesInnerCalls) return false;
    return [...this.pending.keys()].some(({ running, began }) => running && now < began + PROBE_WAIT_LIMIT);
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
      if (!ticket.running || askedAt >= ticket.began + SIBLING_AGE || probe.passedSiblings >= MAX_OVERDUE)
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

  /** Draws the conclusion from a cancelled probe: it blames a rejection, or is a late round. */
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

  /** Notes that the outcomes of all ended probes are on their way to the cluster. */
  onSent(): void {
    for (const [{ running }, probe] of this.pending) probe.sent = !running;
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

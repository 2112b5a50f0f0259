/**
 * Tracks the probes of this process in one half-open period, and the calls beside them.
 *
 * A half-open circuit admits one call to test the dependency, the *probe*. Suppose that a program
 * starts three calls of the circuit together, and cancels all when one fails. The first becomes the
 * probe, the other two are rejected, and so the program cancels the probe. That repeats with each
 * probe, and the circuit never closes.
 *
 * A call that begins before a probe is 100 ms old is a *sibling* of that probe. The cure is that
 * siblings wait for the probe's end instead of being rejected. But most programs do not cancel a
 * probe, and want their rejections at once. So siblings wait only after the client has seen
 * evidence of the problem. There are two kinds:
 *
 * - Strong evidence: a probe is cancelled within 250 ms after the rejection of a sibling. The
 *   client *blames* that rejection, and the siblings of later probes wait. A rejection is not
 *   blamed if the program's fallback has answered it, because the caller has then seen no error.
 * - Weak evidence: a sibling is rejected and the probe is cancelled, but no rejection is blamed.
 *   That can be chance, because a busy process always rejects some sibling. It counts as one *late
 *   round*, also if several probes ran at the same time. After three late rounds, the siblings of
 *   the next probe wait as a *trial*. If that probe succeeds, the siblings of later probes wait
 *   too.
 *
 * A sibling that has waited for 30 s, or for a quarter of its time, is *overdue*. Rejecting it
 * would still cancel the probe. So up to eight overdue siblings of each probe are admitted, and
 * further ones keep waiting.
 *
 * A probe can also make an *inner* call, which is a call of its own circuit. The client admits
 * inner calls, but cannot always recognize them. It then rejects the inner call, and the probe
 * fails with that rejection. Once that has happened, the client admits all calls while a probe
 * runs.
 *
 * Each admitted call has a record, its *ticket*. If the cluster has allowed a probe, the ticket has
 * the id of that permission, the *permit*. While the cluster cannot decide, the *offline breaker*
 * in this process admits probes, which have no permit.
 *
 * Times are in milliseconds. See "Probes" in docs/internals/protocol.md.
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
/**
 * When a sibling has waited for this long, it is overdue. When a probe has run for this long, the
 * offline breaker admits another one.
 */
export const PROBE_WAIT_LIMIT = 30_000;

/** The ticket of a probe. */
interface Ticket {
  readonly began: number;
  readonly permit: string;
  readonly running: boolean;
  /** Whether the probe has run for so long that it was reported as a slow call. */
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
  /** The rejections of this probe's siblings. */
  readonly rejections: SiblingRejection[] = [];
  /** The overdue siblings that were admitted. */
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
   * `hasWaited` says that this call has waited for another probe before it became one. It is then
   * near its deadline, which can cancel it. So no rejection is blamed for its cancellation.
   */
  constructor(readonly hasWaited: boolean) {}
}

export class Probes {
  /**
   * Whether a probe has failed because the client rejected its inner call. All calls are then
   * admitted while a probe runs.
   */
  hidesInnerCalls = false;
  /** The probes that run, or whose report has no answer yet. */
  private readonly pending = new Map<Ticket, Probe>();

  constructor(
    /** The count of late rounds. It is an object, so that later half-open periods can share it. */
    private readonly late = { rounds: 0 },
    /** Whether siblings wait, after a blamed rejection or a successful trial. */
    private readonly siblings = { wait: false },
  ) {}

  /**
   * Returns the tracker for the offline breaker's next half-open period. It keeps the count of late
   * rounds, and whether siblings wait.
   */
  next(): Probes {
    return new Probes(this.late, this.siblings);
  }

  /**
   * Returns the tracker to use after the cluster has changed the circuit's state. It keeps the
   * count of late rounds, but siblings no longer wait.
   */
  nextGeneration(): Probes {
    return new Probes(this.late);
  }

  /**
   * Remembers an admitted probe, which becomes the trial after three late rounds. `hasWaited` says
   * that this call has first waited as the sibling of another probe.
   */
  begin(ticket: Ticket, hasWaited: boolean): void {
    // A program can forget to end a probe. So drop the probes for which no sibling waits any more.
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

  /** Whether all calls are admitted now, because each could be an inner call of a running probe. */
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
    // The probe's function can end long after its signal has aborted, so the abort counts as the
    // cancellation. Only a rejection before that time can have caused it.
    const cancelledAt = Math.min(probe.abortedAt, now);
    const earlier = probe.rejections.filter(({ at }) => at <= cancelledAt);
    if (earlier.some(({ at, isAnswered }) => !isAnswered && cancelledAt - at <= BLAME_TIME)) {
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
    // Siblings wait until the cluster has answered the report of the probe's end. A probe without a
    // permit has no such report, and a slow probe was reported when it became slow.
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

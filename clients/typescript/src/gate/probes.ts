/** The probes of this process in one half-open period: "Probes" in docs/internals/protocol.md. */

/** A call that begins before a probe is this old is its sibling. */
const SIBLING_AGE = 100;
/** So many overdue siblings of a probe pass without a permit. */
const MAX_OVERDUE = 8;
/** After this time, a probe's siblings are overdue, and it loses its place in the local breaker. */
export const PROBE_PATIENCE = 30_000;

/** The ticket of a probe. */
interface Ticket {
  readonly began: number;
  readonly permit: string;
  readonly running: boolean;
  readonly wasSlow: boolean;
}

interface Probe {
  hasRejectedSibling: boolean;
  passedSiblings: number;
  /** Whether the probe's outcome is in the batch in flight. */
  sent: boolean;
}

export class Probes {
  /** A probe has ended with a rejection by its own circuit, so its inner calls lack its context. */
  hidesInnerCalls = false;
  /** The probes that run, or whose report has no answer yet. */
  private readonly pending = new Map<Ticket, Probe>();

  constructor(
    /** They wait once a probe was cancelled after the rejection of one, as the next would be. */
    private readonly siblings = { wait: false },
  ) {}

  /** The probes of the same breaker after another pause. */
  next(): Probes {
    return new Probes(this.siblings);
  }

  begin(ticket: Ticket): void {
    // A program can forget to end a probe.
    this.forget((other) => other.began + SIBLING_AGE + PROBE_PATIENCE < ticket.began);
    this.pending.set(ticket, { hasRejectedSibling: false, passedSiblings: 0, sent: false });
  }

  /** Whether a call must be taken for one inside a probe. */
  coversCall(now: number): boolean {
    if (!this.hidesInnerCalls) return false;
    return [...this.pending.keys()].some(({ running, began }) => running && now < began + PROBE_PATIENCE);
  }

  /** Whether a call that cannot be a probe waits for one. If not, it is rejected. */
  detains(askedAt: number, canWait: boolean): boolean {
    for (const [{ began }, probe] of this.pending) {
      if (askedAt >= began + SIBLING_AGE) continue;
      if (this.siblings.wait && canWait) return true;
      probe.hasRejectedSibling = true;
    }
    return false;
  }

  /** Takes a place for an overdue call that `detains`. Returns the probe that has one left. */
  letPass(askedAt: number): Ticket | undefined {
    for (const [ticket, probe] of this.pending) {
      if (!ticket.running || askedAt >= ticket.began + SIBLING_AGE || probe.passedSiblings >= MAX_OVERDUE)
        continue;
      probe.passedSiblings++;
      return ticket;
    }
    return undefined;
  }

  onCancelled(ticket: Ticket): void {
    if (this.pending.get(ticket)?.hasRejectedSibling) this.siblings.wait = true;
  }

  onEnd(ticket: Ticket): void {
    // No report follows the end of a local probe, or of a slow one.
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
    for (const [ticket, probe] of this.pending) if (isOver(ticket, probe)) this.pending.delete(ticket);
    return this.pending.size < size;
  }
}

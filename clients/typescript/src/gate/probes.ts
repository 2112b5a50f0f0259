/** The probes of this process in one half-open period: "Probes" in docs/internals/protocol.md. */

/** A call that begins before a probe is this old is its sibling. */
const SIBLING_AGE = 100;
/** For so long, a probe makes its siblings wait, and keeps its place in the local breaker. */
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
  /** Whether the probe's outcome is in the batch in flight. */
  sent: boolean;
}

export class Probes {
  /** A probe has ended with a rejection by its own circuit, so its inner calls lack its context. */
  hidesInnerCalls = false;
  /** A probe was cancelled after the rejection of a sibling, and so would be the next one. */
  private siblingsWait = false;
  /** The probes that run, or whose report has no answer yet. */
  private readonly pending = new Map<Ticket, Probe>();

  begin(ticket: Ticket): void {
    // A program can forget to end a probe.
    this.forget((other) => other.began + SIBLING_AGE + PROBE_PATIENCE < ticket.began);
    this.pending.set(ticket, { hasRejectedSibling: false, sent: false });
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
      if (this.siblingsWait && canWait) return true;
      probe.hasRejectedSibling = true;
    }
    return false;
  }

  onCancelled(ticket: Ticket): void {
    if (this.pending.get(ticket)?.hasRejectedSibling) this.siblingsWait = true;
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

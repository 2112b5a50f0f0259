package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Outcome;
import java.util.ArrayList;
import java.util.List;

/**
 * Tracks the probes of this process, and the calls inside and beside them. Needs the lock of the
 * circuit's {@link Gate}.
 *
 * <p>A half-open circuit admits one call as a <i>probe</i> of its dependency, and rejects the
 * others. A call that begins together with the probe, before that is 100 ms old, is its
 * <i>sibling</i>. Some programs start several calls as a group, and cancel all of them at the first
 * error. There, the rejection of a sibling cancels the probe, so the circuit would never close. The
 * cure is that siblings wait for the probe's end, instead of being rejected.
 *
 * <p>For example, a group starts 3 calls. The first becomes the probe, and succeeds after 80 ms.
 * The other two wait until the cluster has answered its report, and then pass the closed circuit.
 * {@link Siblings} decides from cancelled probes whether siblings must wait.
 *
 * <p>A probe can also make a guarded call of the same circuit itself. That <i>inner call</i>
 * passes, or each probe would fail.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>ticket: an admitted call, with what is needed to count its end.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>overdue sibling: a call that began together with a probe, and has waited too long for that
 *       probe's end.
 *   <li>generation: a number that the cluster raises when a circuit changes its state or stops the
 *       fleet. A call belongs to the generation that has admitted it.
 *   <li>offline breaker: the breaker in this process that decides while the cluster cannot, or
 *       during a suspension.
 * </ul>
 *
 * <p>See "Probes" in docs/internals/protocol.md.
 */
public final class Probes {
  /** After this time, a probe affects only the siblings that wait for it. */
  static final long TIMEOUT = 30 * SECOND;

  private static final class Probe {
    final Ticket ticket;
    final Siblings.OfProbe siblings;
    long keptUntil;
    boolean ended;
    boolean sent;

    Probe(Ticket ticket, Siblings.OfProbe siblings) {
      this.ticket = ticket;
      this.siblings = siblings;
      keptUntil = ticket.began + TIMEOUT;
    }

    boolean isSibling(long askedAt) {
      return askedAt < ticket.began + Siblings.SIBLING_AGE;
    }
  }

  private final Gate gate;

  /** The probes of the current period that run, or whose report has no answer yet. */
  private final List<Probe> current = new ArrayList<>();

  private final Siblings rule = new Siblings();
  private long rejectedAt = -NEVER;

  /** Whether all calls pass while a probe runs. See {@link #widen}. */
  private volatile boolean wide;

  Probes(Gate gate) {
    this.gate = gate;
  }

  void add(Ticket ticket, Caller caller) {
    var probe = new Probe(ticket, rule.onProbe(outage(), caller.hasWaitedForProbe));
    probe.siblings.onPermit(ticket.began - caller.askedAt);
    if (rejectedAt >= caller.askedAt) {
      probe.siblings.onRejected(rejectedAt);
    }
    ticket.probe = true;
    ticket.period = period();
    current.add(probe);
  }

  /** Returns whether a call on this thread belongs to a probe, and so needs no permit. */
  boolean includeCaller(long now) {
    current.removeIf(probe -> now >= probe.keptUntil || !period().equals(probe.ticket.period));
    return Scope.isInsideProbe(gate)
        || (wide
            && current.stream()
                .anyMatch(probe -> !probe.ended && now < probe.ticket.began + TIMEOUT));
  }

  /**
   * Notes that the circuit has rejected a call inside its own probe. A pool or a future has moved
   * that call to another thread. No probe could ever succeed, so each call now passes while one
   * runs here.
   */
  void widen() {
    wide = true;
    gate.context.log.warnOnce(
        "a probe of "
            + gate.name
            + " calls the same circuit where the client cannot see that, so this process "
            + "admits all calls while it runs a probe. Guard only the outer call");
  }

  /** Returns whether a call waits for a probe, which its rejection would cancel. */
  boolean detain(long askedAt, long until) {
    boolean waits = false;
    for (Probe probe : current) {
      if (probe.siblings.mustWait() && probe.isSibling(askedAt)) {
        probe.keptUntil = Math.max(probe.keptUntil, until);
        waits = true;
      }
    }
    return waits;
  }

  /** Returns whether a running probe lets one more of its overdue siblings pass. */
  boolean passOverdue(long askedAt) {
    for (Probe probe : current) {
      if (!probe.ended && probe.isSibling(askedAt) && probe.siblings.tryPass()) {
        return true;
      }
    }
    return false;
  }

  /** Notes a cancellation, and returns whether the rejection of a sibling is blamed for it. */
  boolean onCancelled(Ticket ticket, long now) {
    for (Probe probe : current) {
      if (probe.ticket == ticket) {
        return probe.siblings.onProbeCancelled(now);
      }
    }
    return false;
  }

  void onRejected(Caller caller, long now) {
    // The time limit that ends such a call ends the probes beside it too, so it is no cause.
    if (caller.interrupted || caller.hasWaitedForProbe) {
      return;
    }
    rejectedAt = now;
    for (Probe probe : current) {
      if (probe.isSibling(caller.askedAt)) {
        probe.siblings.onRejected(now);
      }
    }
  }

  void onClosed() {
    rule.onClosed();
  }

  /**
   * Notes that this thread throws a rejection. If the thread has begun a probe and then cancels it,
   * the rejection was that of an inner call.
   */
  public void onThrown() {
    for (Probe probe : current) {
      probe.ticket.sawRejection |= Thread.currentThread().equals(probe.ticket.acquirer);
    }
  }

  /** Notes the end of a probe. {@code reported} says whether the cluster gets a report of it. */
  void onEnd(Ticket ticket, Outcome outcome, boolean reported, long now) {
    for (Probe probe : current) {
      if (probe.ticket != ticket) {
        continue;
      }
      probe.ended = true;
      if (ticket.cancelled) {
        probe.siblings.onProbeCancelled(now);
      } else if (outcome != Outcome.IGNORED) {
        probe.siblings.onProbeCounted(outcome == Outcome.SUCCESS);
      }
    }
    current.removeIf(probe -> probe.ticket == ticket && !reported);
  }

  /** Notes that a report leaves with the outcomes of the probes that have ended. */
  void onSent() {
    current.forEach(probe -> probe.sent = probe.ended);
  }

  /** Forgets the probes whose report is answered, and returns whether there were any. */
  boolean onReported() {
    return current.removeIf(probe -> probe.sent);
  }

  /**
   * Returns what identifies the outage: the generation, or the time until the offline breaker
   * closes. Unlike a period, that outlasts the failed probes of the breaker.
   */
  private Object outage() {
    return gate.breaker == null ? gate.origin() : gate.breaker.outage;
  }

  /**
   * Returns what identifies the half-open period: the generation, or the current state of the
   * offline breaker.
   */
  Object period() {
    return gate.breaker == null ? gate.origin() : gate.breaker.period;
  }
}

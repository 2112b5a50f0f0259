package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Outcome;
import java.util.ArrayList;
import java.util.List;

/**
 * The probes of this process, and the calls inside and beside them: "Probes" in protocol.md. Needs
 * the gate's lock.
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

  /** This thread throws a rejection, which can end the probes that it has acquired. */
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

  void onSent() {
    current.forEach(probe -> probe.sent = probe.ended);
  }

  /** Returns whether the answer was that to the report of a probe. */
  boolean onReported() {
    return current.removeIf(probe -> probe.sent);
  }

  /**
   * Returns a token for the outage. Unlike a period, an outage outlasts the pauses of the offline
   * breaker.
   */
  private Object outage() {
    return gate.breaker == null ? gate.origin() : gate.breaker.outage;
  }

  /**
   * Returns a token for the generation, or for the state of the offline breaker, which has none.
   */
  Object period() {
    return gate.breaker == null ? gate.origin() : gate.breaker.period;
  }
}

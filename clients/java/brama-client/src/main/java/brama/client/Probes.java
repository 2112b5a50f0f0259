package brama.client;

import static brama.client.Clock.MILLI;
import static brama.client.Clock.NEVER;
import static brama.client.Clock.SECOND;

import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * The probes of this process, and the calls inside and beside them: "Probes" in protocol.md. Needs
 * the gate's lock.
 */
final class Probes {
  /** After this time, a probe affects only the siblings that wait for it. */
  static final long TIMEOUT = 30 * SECOND;

  /** A call that begins before a probe is this old is its sibling. */
  private static final long SIBLING_AGE = 100 * MILLI;

  /** So many overdue siblings of a probe pass without a permit. */
  private static final int MAX_PASSED = 8;

  private static final class Probe {
    final Ticket ticket;
    final Object outage;
    long keptUntil;
    int passed;
    boolean hasRejectedSibling;
    boolean ended;
    boolean sent;

    Probe(Ticket ticket, Object outage) {
      this.ticket = ticket;
      this.outage = outage;
      keptUntil = ticket.began + TIMEOUT;
    }

    boolean isSibling(long askedAt) {
      return askedAt < ticket.began + SIBLING_AGE;
    }
  }

  private final Gate gate;

  /** The probes of the current period that run, or whose report has no answer yet. */
  private final List<Probe> current = new ArrayList<>();

  private long rejectedAt = -NEVER;

  /** The {@link #outage} in which the rejection of a sibling has cancelled a probe. */
  private @Nullable Object cancelledIn;

  private volatile boolean wide;

  Probes(Gate gate) {
    this.gate = gate;
  }

  void add(Ticket ticket, long askedAt) {
    var probe = new Probe(ticket, outage());
    probe.hasRejectedSibling = rejectedAt >= askedAt;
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
   * The circuit has rejected a call inside its own probe, which a pool or a future has moved to
   * another thread. No probe could ever succeed, so each call now passes while one runs here.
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
      if (probe.outage.equals(cancelledIn) && probe.isSibling(askedAt)) {
        probe.keptUntil = Math.max(probe.keptUntil, until);
        waits = true;
      }
    }
    return waits;
  }

  /** Returns whether a running probe lets one more of its overdue siblings pass. */
  boolean passOverdue(long askedAt) {
    for (Probe probe : current) {
      if (!probe.ended && probe.isSibling(askedAt) && probe.passed < MAX_PASSED) {
        probe.passed++;
        return true;
      }
    }
    return false;
  }

  boolean hasRejectedSibling(Ticket ticket) {
    return current.stream().anyMatch(probe -> probe.ticket == ticket && probe.hasRejectedSibling);
  }

  void onRejected(long askedAt, long now) {
    rejectedAt = now;
    current.forEach(probe -> probe.hasRejectedSibling |= probe.isSibling(askedAt));
  }

  /** This thread throws a rejection, which can end the probes that it has acquired. */
  void onThrown() {
    for (Probe probe : current) {
      probe.ticket.sawRejection |= Thread.currentThread().equals(probe.ticket.acquirer);
    }
  }

  /** {@code reported}: whether the cluster gets a report of this end. */
  void onEnd(Ticket ticket, boolean reported) {
    for (Probe probe : current) {
      probe.ended |= probe.ticket == ticket;
      if (probe.ticket == ticket && ticket.cancelled && probe.hasRejectedSibling) {
        cancelledIn = probe.outage;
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

  /** Unlike a period, this outlasts the pauses of the offline breaker. */
  private Object outage() {
    return gate.breaker == null ? gate.origin() : gate.breaker.outage;
  }

  /** The offline breaker has no generations. */
  private Object period() {
    return gate.breaker == null ? gate.origin() : gate.breaker.period;
  }
}

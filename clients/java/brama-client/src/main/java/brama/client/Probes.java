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
  /** After this time, a probe affects no other call. */
  static final long TIMEOUT = 30 * SECOND;

  /** A call that begins before a probe is this old is its sibling. */
  private static final long SIBLING_AGE = 100 * MILLI;

  private static final class Probe {
    final Ticket ticket;
    boolean hasRejectedSibling;
    boolean ended;
    boolean sent;

    Probe(Ticket ticket) {
      this.ticket = ticket;
    }

    boolean isSibling(long askedAt) {
      return askedAt < ticket.began + SIBLING_AGE;
    }
  }

  private final Gate gate;

  /** The probes of the current period that run, or whose report has no answer yet. */
  private final List<Probe> current = new ArrayList<>();

  private long rejectedAt = -NEVER;

  /** The period in which the rejection of a sibling has cancelled a probe. */
  private @Nullable Object cancelledIn;

  private volatile boolean wide;

  Probes(Gate gate) {
    this.gate = gate;
  }

  void add(Ticket ticket, long askedAt) {
    var probe = new Probe(ticket);
    probe.hasRejectedSibling = rejectedAt >= askedAt;
    ticket.probe = true;
    ticket.period = period();
    current.add(probe);
  }

  /** Returns whether a call on this thread belongs to a probe, and so needs no permit. */
  boolean includeCaller(long now) {
    current.removeIf(
        probe -> now >= probe.ticket.began + TIMEOUT || !period().equals(probe.ticket.period));
    return Scope.isInsideProbe(gate) || (wide && current.stream().anyMatch(probe -> !probe.ended));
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
  boolean detain(long askedAt) {
    return period().equals(cancelledIn)
        && current.stream().anyMatch(probe -> probe.isSibling(askedAt));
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
        cancelledIn = ticket.period;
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

  /** The offline breaker has no generations. */
  private Object period() {
    return gate.breaker == null ? gate.origin() : gate.breaker.period;
  }
}

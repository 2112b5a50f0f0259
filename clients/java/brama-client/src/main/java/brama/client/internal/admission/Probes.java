package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Outcome;
import brama.client.State;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.rejection.Siblings;
import brama.client.internal.admission.view.View.Admit;
import java.util.ArrayList;
import java.util.List;

/**
 * Tracks the probes of this process, and the calls inside and beside them. Needs the gate's lock.
 * See "Probes" and "Siblings" in docs/internals/protocol.md.
 */
public final class Probes {
  /** A probe can hang, so it is forgotten after this time, unless siblings still wait for it. */
  static final long TIMEOUT = 30 * SECOND;

  private static final int MAX_QUERIES_NOT_RUN = 3;

  private static final class Probe {
    final CallState ticket;

    final Siblings.OfProbe siblings;

    /** When the probe is forgotten, even if it has not ended. */
    long keptUntil;

    boolean ended;

    /** Whether the report with the probe's outcome has been sent. */
    boolean sent;

    Probe(CallState ticket, Siblings.OfProbe siblings) {
      this.ticket = ticket;
      this.siblings = siblings;
      keptUntil = ticket.began + TIMEOUT;
    }

    boolean isSibling(long askedAt) {
      return askedAt < ticket.began + Siblings.SIBLING_AGE;
    }
  }

  private final GateState gate;

  /** The probes of this half-open period that run, or whose report has no answer yet. */
  private final List<Probe> current = new ArrayList<>();

  private final Siblings rule = new Siblings();

  /** When a call was last rejected because it could not be the probe. */
  private long rejectedAt = -NEVER;

  /** The tests of the dependency in a row that have returned a query without running it. */
  private int queriesNotRun;

  /** See {@link #widen}. */
  private volatile boolean wide;

  Probes(GateState gate) {
    this.gate = gate;
  }

  void add(CallState ticket, Caller caller) {
    var probe = new Probe(ticket, rule.onProbe(outage(), caller.hasWaitedForProbe));
    probe.siblings.onPermit(ticket.began - caller.askedAt);
    // A call that was rejected while this probe waited for its permit is a sibling too.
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
   * Lets all calls pass whenever a probe runs. Inner calls are recognized by their thread, so no
   * probe could succeed in a program that moves them to a pool.
   */
  void widen() {
    wide = true;
    gate.context.log.warnOnce(
        "a probe of "
            + gate.name
            + " calls the same circuit where the client cannot see that, so this process "
            + "admits all calls while it runs a probe. Guard only the outer call");
  }

  /**
   * Returns whether a call must wait as a sibling. Its probe is then kept {@code until} it gives
   * up.
   */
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

  /** Notes that a probe was cancelled. Returns whether a sibling's rejection was the cause. */
  @SuppressWarnings("ReferenceEquality")
  boolean onCancelled(CallState ticket, long now) {
    for (Probe probe : current) {
      if (probe.ticket == ticket) {
        return probe.siblings.onProbeCancelled(now);
      }
    }
    return false;
  }

  void onRejected(Caller caller, long now) {
    // A caller that has given up or has no time left also cancels the probe, so its rejection is
    // not the cause of that cancellation.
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

  /**
   * Notes that a call has returned a query that has not run, and returns whether it counts as a
   * success. A program that makes only such calls would never end an outage otherwise.
   */
  boolean onQueryNotRun(CallState ticket) {
    OfflineBreaker breaker = gate.breaker;
    boolean tests =
        ticket.probe
            || (breaker != null
                ? breaker.state != State.CLOSED
                : gate.view.down || gate.view.admit == Admit.ASK);
    queriesNotRun = tests ? queriesNotRun + 1 : 0;
    return queriesNotRun >= MAX_QUERIES_NOT_RUN;
  }

  /** Notes a success or a failure. */
  void onCounted() {
    queriesNotRun = 0;
  }

  void onClosed() {
    rule.onClosed();
  }

  /** Marks the probes of a thread that throws a rejection: it can be that of an inner call. */
  public void onThrown() {
    for (Probe probe : current) {
      probe.ticket.sawRejection |= Thread.currentThread().equals(probe.ticket.acquirer);
    }
  }

  /** Notes the end of a probe. {@code reported} says whether the cluster gets a report of it. */
  @SuppressWarnings("ReferenceEquality")
  void onEnd(CallState ticket, Outcome outcome, boolean reported, long now) {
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

  /** Forgets the probes whose report is answered, and returns whether there were any. */
  boolean onReported() {
    return current.removeIf(probe -> probe.sent);
  }

  /** Returns a value that stays equal for one outage. */
  private Object outage() {
    return gate.breaker == null ? gate.origin() : gate.breaker.outage;
  }

  /** Returns a value that stays equal for one half-open period. */
  Object period() {
    return gate.breaker == null ? gate.origin() : gate.breaker.period;
  }
}

package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Outcome;
import java.util.ArrayList;
import java.util.List;

/**
 * Tracks the probes of this process, and the calls inside and beside them. Needs the lock of the
 * circuit's {@link Gate}, the object that admits or rejects its calls.
 *
 * <p>A half-open circuit admits one call as a <i>probe</i> of its dependency, and rejects the
 * others. Two kinds of calls need an exception, because their rejection would spoil each probe, and
 * the circuit would never close.
 *
 * <p>An <i>inner call</i> is a guarded call of the same circuit that the probe's own code makes.
 * Its rejection would make the probe fail. So it passes.
 *
 * <p>A <i>sibling</i> is a call that begins beside the probe, before the probe is 100 ms old. Some
 * programs start several calls as a group, and cancel all of them at the first error. There, the
 * rejection of a sibling cancels the probe. So in such a program, siblings wait for the probe's
 * end. The client recognizes such a program by a probe that is cancelled soon after the rejection
 * of a sibling. It then <i>blames</i> that rejection. {@link Siblings} has this rule.
 *
 * <p>For example, a group starts 3 calls. The first becomes the probe, and succeeds after 80 ms.
 * The other two wait until the client has reported that success and the cluster has answered. The
 * circuit is then closed, and they pass.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>ticket: the object that stands for an admitted call until the call ends.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>overdue sibling: a call that began together with a probe, and has waited too long for that
 *       probe's end. A few such calls are admitted beside the probe.
 *   <li>offline breaker: a classic breaker in this process. It decides while the client cannot
 *       reach the cluster, and while the cluster has suspended this client because only its calls
 *       fail.
 *   <li>generation: a number that the cluster raises each time a circuit changes its state, or
 *       begins to reject nearly all calls because its dependency is down. Only calls that were
 *       admitted in the current generation can change the state.
 * </ul>
 *
 * <p>See "Probes" in docs/internals/protocol.md.
 */
public final class Probes {
  /**
   * How long a running probe affects other calls, because a probe can hang. After this time it is
   * forgotten, unless siblings still wait for it.
   */
  static final long TIMEOUT = 30 * SECOND;

  private static final class Probe {
    final CallState ticket;

    /**
     * Knows whether this probe's siblings wait, and whether a rejection is blamed for its
     * cancellation.
     */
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

  /**
   * The probes that run, or whose report has no answer yet. All began in the current half-open
   * period.
   */
  private final List<Probe> current = new ArrayList<>();

  /** Learns from cancelled probes whether the siblings of later probes must wait. */
  private final Siblings rule = new Siblings();

  /** When a call was last rejected because it could not be the probe. */
  private long rejectedAt = -NEVER;

  /** Whether all calls pass while a probe runs. See {@link #widen}. */
  private volatile boolean wide;

  Probes(GateState gate) {
    this.gate = gate;
  }

  /** Remembers a call that was admitted as a probe. */
  void add(CallState ticket, Caller caller) {
    var probe = new Probe(ticket, rule.onProbe(outage(), caller.hasWaitedForProbe));
    // The caller's timeout has run during the wait for the permit, and can cancel the probe that
    // much sooner. So that wait shortens the time in which a rejection is blamed.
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
    // First forget the probes that have hung for too long, or belong to an earlier half-open
    // period.
    current.removeIf(probe -> now >= probe.keptUntil || !period().equals(probe.ticket.period));
    // `Scope` knows which guarded calls surround the code on this thread.
    return Scope.isInsideProbe(gate)
        || (wide
            && current.stream()
                .anyMatch(probe -> !probe.ended && now < probe.ticket.began + TIMEOUT));
  }

  /**
   * Lets all calls of the circuit pass in this process whenever a probe runs, from now on.
   *
   * <p>The client recognizes an inner call by its thread. If a pool or a future moves that call to
   * another thread, the client cannot recognize it, and rejects it. No probe could then succeed.
   * This method runs after a probe has ended with such a rejection.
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
   * Returns whether a call must wait as the sibling of a probe. If so, that probe is remembered at
   * least until the call gives up.
   *
   * @param askedAt when the call has asked for admission
   * @param until when the call gives up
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

  /** Notes that a probe was cancelled. Returns whether the rejection of a sibling is blamed. */
  boolean onCancelled(CallState ticket, long now) {
    for (Probe probe : current) {
      if (probe.ticket == ticket) {
        return probe.siblings.onProbeCancelled(now);
      }
    }
    return false;
  }

  /** Notes the rejection of a call, which can be blamed if a probe beside it is cancelled next. */
  void onRejected(Caller caller, long now) {
    // A call that was interrupted, or has waited for a probe, is rejected because its caller has
    // given up or has no time left. That also cancels the probe, so the rejection is not to blame.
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
   * Notes that the circuit has closed, so that the cancellations of this outage no longer add up.
   */
  void onClosed() {
    rule.onClosed();
  }

  /**
   * Notes that the current thread throws a rejection, and marks the probes that this thread has
   * begun. If the thread then cancels such a probe, the client concludes that it has rejected an
   * inner call.
   */
  public void onThrown() {
    for (Probe probe : current) {
      probe.ticket.sawRejection |= Thread.currentThread().equals(probe.ticket.acquirer);
    }
  }

  /** Notes the end of a probe. {@code reported} says whether the cluster gets a report of it. */
  void onEnd(CallState ticket, Outcome outcome, boolean reported, long now) {
    for (Probe probe : current) {
      if (probe.ticket != ticket) {
        continue;
      }
      probe.ended = true;
      if (ticket.cancelled) {
        probe.siblings.onProbeCancelled(now);
      } else if (outcome != Outcome.IGNORED) {
        // The probe has shown a result. If its siblings have waited as an experiment and it has
        // succeeded, the siblings of later probes wait too.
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
   * Returns a value that stays equal for as long as siblings must wait after a blamed rejection.
   * With the cluster, it changes with the generation. With the offline breaker, it changes only
   * when that breaker closes, and not when a probe fails.
   */
  private Object outage() {
    return gate.breaker == null ? gate.origin() : gate.breaker.outage;
  }

  /**
   * Returns a value that stays equal for one half-open period. With the cluster, it changes with
   * the generation. With the offline breaker, it changes with each change of that breaker's state.
   */
  Object period() {
    return gate.breaker == null ? gate.origin() : gate.breaker.period;
  }
}

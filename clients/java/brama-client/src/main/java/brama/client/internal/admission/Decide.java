package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Admission;
import brama.client.Mode;
import brama.client.Rejection;
import brama.client.State;
import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.context.ViewSource;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.rejection.RejectionKind;
import brama.client.internal.admission.rejection.Throttle;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.OfflineChoice;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/**
 * Decides whether one call is admitted, is rejected, or waits. Needs the gate's lock. The checks
 * have the numbers of "Decide" in protocol.md. See "Decide" in docs/internals/protocol.md.
 */
public final class Decide {
  private static final long RETRY_SOON = 100 * MILLI;

  /** A sibling without a deadline waits so long for its probe. */
  private static final long LONGEST_WAIT = 120 * SECOND;

  private Decide() {}

  /** Returns a ticket or a rejection, or null if the call must wait and then ask again. */
  public static @Nullable Admission decide(Gate gate, Caller caller, long now) {
    // 1. Inside a probe. A call that the probe's own code makes passes, or the probe would fail.
    if (gate.probes.includeCaller(now)) {
      return start(gate, caller, Origin.TOTALS, now);
    }
    // The next wait of a sibling, as for a permit, counts from the end of its probe.
    if (caller.waitsForProbe) {
      caller.waitsForProbe = false;
      caller.waitsSince = now;
    }
    long waitUntil = endOfWait(gate, caller, caller.deadline / 10);

    // 2. View.
    ViewSource feed = gate.feed;
    long viewUntil = feed == null ? 0 : awaitView(gate, feed, caller, now);
    if (now < viewUntil) {
      return await(gate, caller, viewUntil);
    }
    View view = gate.view;

    // 3. Offline breaker.
    if (gate.breaker != null) {
      return decideLocally(gate, caller, gate.breaker, now);
    }

    // 4. Hold.
    if (gate.hold != null) {
      return now < waitUntil
          ? await(gate, caller, Math.min(waitUntil, gate.hold.until))
          : reject(gate, caller, view.state, gate.hold.reason, now + RETRY_SOON, now);
    }

    // 5. Open.
    if (view.admit == Admit.NONE) {
      // The open period can be over before the half-open view arrives.
      long retryAt = now < view.retryAt ? view.retryAt : gate.retryDelay.retryAt(now);
      return reject(gate, caller, view.state, view.reason, retryAt, now);
    }

    // 6. Half-open.
    if (view.admit == Admit.ASK) {
      return decideProbe(gate, caller, now);
    }

    // 7. Shedding and limit. An inner call that shares its slot needs no check.
    if (view.sheds && caller.outer != null && caller.outer.sharesSlot()) {
      return start(gate, caller, gate.origin(), now);
    }
    // 8. Ramp, whose share is checked like that of a shedding.
    if (view.limited ? !gate.load.admits(now) : !isInShare(view, now)) {
      return rejectExcess(gate, caller, view, now);
    }
    // 9. Throttle, and 10. Admit.
    return admitUnlessThrottled(gate, caller, now);
  }

  /** An inner call passes with its outer call. */
  private static Admission admitUnlessThrottled(Gate gate, Caller caller, long now) {
    if (gate.throttles(now) && (caller.outer == null || !caller.outer.sharesSlot())) {
      Throttle throttle = gate.unanswered.throttle;
      if (now < throttle.nextAt()) {
        return reject(
            gate, caller, RejectionKind.UNANSWERED, State.CLOSED, null, throttle.nextAt(), now);
      }
      throttle.admittedAt = now;
    }
    return start(gate, caller, gate.origin(), now);
  }

  private static boolean isInShare(View view, long now) {
    return ThreadLocalRandom.current().nextDouble() < view.admittedShare(now);
  }

  private static Rejection rejectExcess(Gate gate, Caller caller, View view, long now) {
    String reason = view.json.object("shedding").text("reason", "the circuit has just closed");
    Json rejection = view.json.object("rejection");
    long retryAt = gate.backlog.retryAt(rejection, now);
    return reject(gate, caller, view.state, rejection.text("reason", reason), retryAt, now);
  }

  /** Returns until when the call waits for a view, or 0 if it need not wait. */
  private static long awaitView(Gate gate, ViewSource feed, Caller caller, long now) {
    long freshAt = feed.need(now);
    boolean missing = gate.view.isMissing();
    if ((gate.isOffline(now) && !gate.lastKnownMode.isAwaited(now))
        || gate.lastKnownMode.endsWaits(now)
        || (!missing && freshAt == 0)) {
      return 0;
    }
    long wait = caller.deadline / 10;
    // The start of a new client, such as the loading of classes, is not the cluster's delay.
    long warmUp =
        Math.min(gate.context.uplink.warmUpSince(caller.askedAt, now), caller.deadline / 2 - wait);
    long until =
        Math.min(
            endOfWait(gate, caller, wait + warmUp),
            missing ? gate.registration.await(now) : freshAt);
    // The node in use does not answer, so ask further nodes.
    if (feed.offlineAt() != NEVER && until >= caller.askedAt) {
      feed.searchNodes(Math.min(until - caller.askedAt, wait));
    }
    if (now >= until) {
      gate.lastKnownMode.onWaitInVain();
      gate.chooseBreaker(now);
    }
    return until;
  }

  /** {@code limit} is the part of the call's time that the wait may use. */
  private static long endOfWait(Gate gate, Caller caller, long limit) {
    GateContext context = gate.context;
    long most = context.uplink.isUnreachable() ? 0 : context.settings.acquireTimeout;
    return Math.min(caller.askedAt + limit, caller.waitsSince + most);
  }

  /** Tells the call to ask again at the given time, or at the gate's next change. */
  private static @Nullable Admission await(Gate gate, Caller caller, long until) {
    caller.until = until;
    caller.change = gate.nextChange();
    return null;
  }

  private static @Nullable Admission decideProbe(Gate gate, Caller caller, long now) {
    Permits.Permit permit = gate.permits.take(now);
    if (permit != null) {
      Ticket ticket = start(gate, caller, permit.origin(), now);
      ticket.permit = permit.id();
      // A permit without an id admits the call as an ordinary one, and not as a probe.
      if (!ticket.permit.isEmpty()) {
        gate.probes.add(ticket, caller);
      }
      return ticket;
    }
    long waitUntil = endOfWait(gate, caller, caller.deadline / 4);
    // A call that cannot wait asks too, so that the next call can use the permit. A call whose wait
    // is over has asked already.
    if (now >= gate.permits.askAt && (now < waitUntil || caller.change == null)) {
      gate.context.uplink.acquire(gate.name);
      if (now < waitUntil) {
        return await(gate, caller, waitUntil);
      }
    }
    return decideWithoutPermit(gate, caller, gate.view.reason, gate.permits.askAt, now);
  }

  /** Rejects a call that cannot be the probe, unless it is a sibling that must wait. */
  private static @Nullable Admission decideWithoutPermit(
      Gate gate, Caller caller, @Nullable String reason, long pausedUntil, long now) {
    long overdueAt = caller.askedAt + Math.min(Probes.TIMEOUT, caller.deadline / 4);
    long givesUpAt = caller.askedAt + (caller.deadline == NEVER ? LONGEST_WAIT : caller.deadline);
    if (!caller.interrupted && gate.probes.detain(caller.askedAt, givesUpAt)) {
      if (now >= overdueAt && gate.probes.passOverdue(caller.askedAt)) {
        Ticket sibling = start(gate, caller, Origin.TOTALS, now);
        sibling.overdue = true;
        return sibling;
      } else if (now < givesUpAt) {
        caller.waitsForProbe = true;
        caller.hasWaitedForProbe = true;
        return await(gate, caller, now < overdueAt ? overdueAt : givesUpAt);
      }
    }
    // If a probe is cancelled soon after this rejection, later siblings wait for their probe.
    gate.probes.onRejected(caller, now);
    return reject(
        gate,
        caller,
        State.HALF_OPEN,
        reason,
        Math.max(pausedUntil, gate.retryDelay.retryAt(now)),
        now);
  }

  private static @Nullable Admission decideLocally(
      Gate gate, Caller caller, OfflineBreaker breaker, long now) {
    GateContext context = gate.context;
    // An answer to a request for a permit hands the decision back to the cluster.
    if (now >= Math.max(gate.unansweredAt, gate.permits.askAt) && !gate.isOffline(now)) {
      context.uplink.acquire(gate.name); // The call does not wait for the answer.
    }
    OfflineChoice choice = gate.offlineChoice();
    if (choice == OfflineChoice.REJECT) {
      return reject(
          gate,
          caller,
          State.OPEN,
          "the cluster does not decide about this circuit now",
          now + GateState.RETRY_OFFLINE,
          now);
    } else if (choice == OfflineChoice.ALLOW || breaker.state == State.CLOSED) {
      return admitUnlessThrottled(gate, caller, now);
    } else if (breaker.state == State.OPEN) {
      return reject(gate, caller, State.OPEN, breaker.reason, breaker.retryAt, now);
    } else if (breaker.probe != null) {
      return decideWithoutPermit(gate, caller, breaker.reason, now, now);
    }
    // This call becomes the breaker's probe. If it hangs, another call may probe at `retryAt`.
    Ticket ticket = start(gate, caller, Origin.TOTALS, now);
    breaker.probe = ticket;
    breaker.retryAt = now + Probes.TIMEOUT;
    gate.probes.add(ticket, caller);
    return ticket;
  }

  private static Ticket start(Gate gate, Caller caller, Origin origin, long now) {
    var ticket = new Ticket(gate, caller.handle, origin, now, gate.view.slow);
    ticket.start(caller.timeout, caller.outer);
    ticket.waited = now - caller.askedAt;
    ticket.span = caller.span;
    ticket.duringOutage = gate.view.down;
    return ticket;
  }

  /** Counts a call that an adapter has rejected. It is logged only if the gate rejects too. */
  public static void countOutsideRejection(Gate gate, Caller caller) {
    long now = Clock.read();
    gate.buffer.addRejection();
    gate.readiness.onRejected(now, now);
    if (!gate.admitsAll(now)) {
      State state = gate.breaker == null ? gate.view.state : gate.breaker.state;
      explain(gate, caller, cause(gate, state), now);
    }
  }

  /** Tells the caller and the log why a call is rejected. */
  private static void explain(Gate gate, Caller caller, RejectionKind cause, long now) {
    caller.cause = cause;
    caller.explanation = cause.explain(gate.view, gate.lastSuspension);
    caller.sheddingCause =
        cause == RejectionKind.SHEDDING ? gate.view.json.object("rejection").text("cause") : null;
    gate.context.rejections.note(gate.rejections, cause, caller.explanation, now);
  }

  private static RejectionKind cause(Gate gate, State state) {
    RejectionKind ofState = state == State.HALF_OPEN ? RejectionKind.HALF_OPEN : RejectionKind.OPEN;
    if (gate.breaker != null) {
      // A standalone client never has a cluster, so it is not offline.
      if (gate.context.status.standalone) {
        return ofState;
      }
      return gate.suspended ? RejectionKind.SUSPENDED : RejectionKind.OFFLINE;
    } else if (gate.hold != null) {
      return RejectionKind.HOLD;
    } else if (state != State.CLOSED) {
      return gate.view.mode == Mode.FORCED_OPEN ? RejectionKind.FORCED : ofState;
    }
    return gate.view.sheds ? RejectionKind.SHEDDING : RejectionKind.RAMP;
  }

  private static Rejection reject(
      Gate gate, Caller caller, State state, @Nullable String reason, long retryAt, long now) {
    return reject(gate, caller, cause(gate, state), state, reason, retryAt, now);
  }

  private static Rejection reject(
      Gate gate,
      Caller caller,
      RejectionKind cause,
      State state,
      @Nullable String reason,
      long retryAt,
      long now) {
    explain(gate, caller, cause, now);
    gate.buffer.addRejection();
    gate.readiness.onRejected(retryAt, now);
    // The shadow breaker learns only of the calls that were rejected because of failures.
    if (caller.cause != RejectionKind.FORCED
        && caller.cause != RejectionKind.RAMP
        && caller.cause != RejectionKind.UNANSWERED
        && caller.cause != RejectionKind.SHEDDING) {
      gate.shadow.add(1, false, gate.view.offline, now);
    }
    return new Rejection(gate.name, state, reason, Clock.timeUntil(retryAt, now));
  }
}

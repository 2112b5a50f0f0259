package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Admission;
import brama.client.ClientBuilder.Unreachable;
import brama.client.Mode;
import brama.client.Rejection;
import brama.client.State;
import brama.client.internal.admission.rejection.RejectionKind;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/**
 * Decides whether one call is admitted, is rejected, or waits. Needs the gate's lock.
 *
 * <p>Most calls are decided from memory, by the circuit's <i>view</i>: what a node of the cluster
 * last told this client to do. The view says to admit all calls, to admit none, or to ask for a
 * permit. Nine checks run in a fixed order, and the first that admits or rejects the call ends the
 * decision. The numbers in the comments below are those of "Decide" in docs/internals/protocol.md.
 *
 * <p>A call can have to wait for the cluster, but it must keep most of its time. For example, a
 * call with a timeout of 200 ms waits for at most 20 ms for a view or for the end of a hold, and 50
 * ms for a permit. No such wait is longer than the acquire timeout, which is 1 s by default.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>gate: all that this process knows about one circuit. It admits or rejects that circuit's
 *       calls.
 *   <li>ticket: an admitted call, with what is needed to count its end.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>sibling: a call that begins together with a probe of its circuit, before that probe is 100
 *       ms old.
 *   <li>hold: calls wait for the cluster's answer, because this process has just reported failures
 *       that can open the circuit.
 *   <li>offline breaker: the breaker in this process that decides while the cluster cannot, or
 *       during a suspension.
 *   <li>heard mode: an operator's order to reject or admit all calls, as told by a node without a
 *       quorum.
 *   <li>shedding: an adaptive circuit rejects a part of the calls, because its dependency is
 *       overloaded or down.
 *   <li>limit: how many calls this client may run at a time while the dependency is overloaded.
 *   <li>ramp: after a closing, the share of admitted calls rises gradually to all.
 *   <li>totals: the counts of all calls of a circuit. An outcome that is reported with generation 0
 *       counts only there, and cannot change the state.
 * </ul>
 */
public final class Decide {
  /** The time to retry during a hold. */
  private static final long RETRY_SOON = 100 * MILLI;

  /** The time to retry for a client that rejects all calls while it is offline. */
  static final long RETRY_OFFLINE = SECOND;

  /** A sibling without a deadline waits so long for its probe. */
  private static final long LONGEST_WAIT = 120 * SECOND;

  private Decide() {}

  /**
   * Applies the checks in the order of the protocol. {@link Lane} caches the result for a healthy
   * circuit.
   *
   * @return null if the caller waits, and then asks again
   */
  public static @Nullable Admission decide(Gate gate, Caller caller, long now) {
    // 1. Inside a probe.
    if (gate.probes.includeCaller(now)) {
      return start(gate, caller, Origin.TOTALS, now);
    }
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
      long retryAt = now < view.retryAt ? view.retryAt : gate.advice.retryAt(now);
      return reject(gate, caller, view.state, view.reason, retryAt, now);
    }

    // 6. Half-open.
    if (view.admit == Admit.ASK) {
      return decideProbe(gate, caller, now);
    }

    // 7. Shedding and limit.
    boolean sheds = view.json.has("shedding");
    if (sheds && caller.outer != null && caller.outer.sharesSlot()) {
      return start(gate, caller, gate.origin(), now);
    }
    if (view.limited ? !gate.load.admits(now) : sheds && !isInShare(view, now)) {
      return rejectExcess(gate, caller, view, now);
    }

    // 8. Ramp.
    if (!sheds && !view.limited && !isInShare(view, now)) {
      return rejectExcess(gate, caller, view, now);
    }

    // 9. Admit.
    return start(gate, caller, gate.origin(), now);
  }

  private static boolean isInShare(View view, long now) {
    return ThreadLocalRandom.current().nextDouble() < view.admittedShare(now);
  }

  /** Rejects a call for which shedding, a limit or a ramp has no room. */
  private static Rejection rejectExcess(Gate gate, Caller caller, View view, long now) {
    String reason = view.json.object("shedding").text("reason", "the circuit has just closed");
    Json rejection = view.json.object("rejection"); // Older nodes do not send it.
    long retryAt = gate.backlog.retryAt(rejection, now);
    return reject(gate, caller, view.state, rejection.text("reason", reason), retryAt, now);
  }

  /** Returns until when the call waits for a view. After that, a heard mode applies. */
  private static long awaitView(Gate gate, ViewSource feed, Caller caller, long now) {
    long freshAt = feed.need(now);
    boolean missing = gate.view.isMissing();
    if ((gate.isOffline(now) && !gate.heard.isAwaited(now))
        || gate.heard.endsWaits(now)
        || (!missing && freshAt == 0)) {
      return 0;
    }
    long wait = caller.deadline / 10;
    long warmUp =
        Math.min(gate.context.uplink.warmUpSince(caller.askedAt, now), caller.deadline / 2 - wait);
    long until =
        Math.min(
            endOfWait(gate, caller, wait + warmUp),
            missing ? gate.registration.await(now) : freshAt);
    if (feed.offlineAt() != NEVER && until >= caller.askedAt) {
      feed.searchNodes(Math.min(until - caller.askedAt, wait));
    }
    if (now >= until) {
      gate.heard.onWaitInVain();
      gate.chooseBreaker(now);
    }
    return until;
  }

  private static long endOfWait(Gate gate, Caller caller, long limit) {
    GateContext context = gate.context;
    long most = context.uplink.isUnreachable() ? 0 : context.settings.acquireTimeout;
    return Math.min(caller.askedAt + limit, caller.waitsSince + most);
  }

  private static @Nullable Admission await(Gate gate, Caller caller, long until) {
    caller.until = until;
    caller.change = gate.nextChange();
    return null;
  }

  /** Decides in the half-open state: the call takes a permit, waits for one, or gets none. */
  private static @Nullable Admission decideProbe(Gate gate, Caller caller, long now) {
    Permits.Permit permit = gate.permits.take(now);
    if (permit != null) {
      Ticket ticket = start(gate, caller, permit.origin(), now);
      ticket.permit = permit.id();
      if (!ticket.permit.isEmpty()) {
        gate.probes.add(ticket, caller);
      }
      return ticket;
    }
    long waitUntil = endOfWait(gate, caller, caller.deadline / 4);
    // A caller whose wait is over has asked already.
    if (now >= gate.permits.askAt && (now < waitUntil || caller.change == null)) {
      gate.context.uplink.acquire(gate);
      if (now < waitUntil) {
        return await(gate, caller, waitUntil);
      }
    }
    return decideWithoutPermit(gate, caller, gate.view.reason, gate.permits.askAt, now);
  }

  /**
   * Decides about a call that cannot be a probe. It is rejected, unless it is a sibling whose
   * rejection would cancel its probe. Such a call waits. After 30 s or a quarter of its time it is
   * overdue, and a few overdue siblings pass.
   */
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
    gate.probes.onRejected(caller, now);
    return reject(
        gate,
        caller,
        State.HALF_OPEN,
        reason,
        Math.max(pausedUntil, gate.advice.retryAt(now)),
        now);
  }

  /** Decides with the offline breaker, unless the client is set to allow or reject all calls. */
  private static @Nullable Admission decideLocally(
      Gate gate, Caller caller, OfflineBreaker breaker, long now) {
    GateContext context = gate.context;
    if (now >= Math.max(gate.unansweredAt, gate.permits.askAt) && !gate.isOffline(now)) {
      context.uplink.acquire(gate); // The call does not wait for the answer.
    }
    Unreachable choice = offlineChoice(gate);
    if (choice == Unreachable.REJECT) {
      return reject(
          gate,
          caller,
          State.OPEN,
          "the cluster does not decide about this circuit now",
          now + RETRY_OFFLINE,
          now);
    } else if (choice == Unreachable.ALLOW || breaker.state == State.CLOSED) {
      return start(gate, caller, gate.origin(), now);
    } else if (breaker.state == State.OPEN) {
      return reject(gate, caller, State.OPEN, breaker.reason, breaker.retryAt, now);
    } else if (breaker.probe != null) {
      return decideWithoutPermit(gate, caller, breaker.reason, now, now);
    }
    Ticket ticket = start(gate, caller, Origin.TOTALS, now);
    breaker.probe = ticket;
    breaker.retryAt = now + Probes.TIMEOUT;
    gate.probes.add(ticket, caller);
    return ticket;
  }

  private static Ticket start(Gate gate, Caller caller, Origin origin, long now) {
    var ticket = new Ticket(gate, caller.handle, origin, now, gate.view.slow);
    gate.load.begin(ticket, caller.timeout, caller.outer);
    ticket.waited = now - caller.askedAt;
    if (ticket.slow > 0) {
      gate.running.add(ticket);
    }
    return ticket;
  }

  /** Returns whether the offline breaker decides, or all calls are allowed or rejected. */
  static Unreachable offlineChoice(Gate gate) {
    GateContext context = gate.context;
    return gate.suspended || context.status.isAlone()
        ? Unreachable.LOCAL
        : context.settings.onUnreachable;
  }

  static boolean admitsAll(Gate gate, long now) {
    OfflineBreaker breaker = gate.breaker;
    View view = gate.view;
    if (breaker != null) {
      Unreachable choice = offlineChoice(gate);
      return choice == Unreachable.ALLOW
          || (choice == Unreachable.LOCAL && breaker.state == State.CLOSED);
    }
    return gate.hold == null
        && view.admit == Admit.ALL
        && !view.limited
        && !view.json.has("shedding")
        && view.admittedShare(now) >= 1;
  }

  /**
   * Counts a call that an adapter has rejected by itself. The log mentions it only if the circuit
   * rejects calls too.
   */
  public static void countOutsideRejection(Gate gate) {
    long now = Clock.read();
    gate.recorder.countRejection();
    gate.readiness.onRejected(now, now);
    if (!admitsAll(gate, now)) {
      RejectionKind cause =
          cause(gate, gate.breaker == null ? gate.view.state : gate.breaker.state);
      gate.context.rejections.note(gate.rejections, cause, cause.explain(gate.view), now);
    }
  }

  private static RejectionKind cause(Gate gate, State state) {
    RejectionKind ofState = state == State.HALF_OPEN ? RejectionKind.HALF_OPEN : RejectionKind.OPEN;
    if (gate.breaker != null) {
      if (gate.context.status.standalone) {
        return ofState;
      }
      return gate.suspended ? RejectionKind.SUSPENDED : RejectionKind.OFFLINE;
    } else if (gate.hold != null) {
      return RejectionKind.HOLD;
    } else if (state != State.CLOSED) {
      return gate.view.mode == Mode.FORCED_OPEN ? RejectionKind.FORCED : ofState;
    }
    return gate.view.json.has("shedding") ? RejectionKind.SHEDDING : RejectionKind.RAMP;
  }

  private static Rejection reject(
      Gate gate, Caller caller, State state, @Nullable String reason, long retryAt, long now) {
    caller.cause = cause(gate, state);
    caller.explanation = caller.cause.explain(gate.view);
    gate.context.rejections.note(gate.rejections, caller.cause, caller.explanation, now);
    gate.recorder.countRejection();
    gate.readiness.onRejected(retryAt, now);
    if (caller.cause != RejectionKind.FORCED
        && caller.cause != RejectionKind.RAMP
        && caller.cause != RejectionKind.SHEDDING) {
      gate.own.add(1, false, gate.view.offline, now);
    }
    return new Rejection(gate.name, state, reason, Clock.timeUntil(retryAt, now));
  }
}

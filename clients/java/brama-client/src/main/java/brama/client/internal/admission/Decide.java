package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Admission;
import brama.client.Mode;
import brama.client.Rejection;
import brama.client.State;
import brama.client.internal.admission.rejection.RejectionKind;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.OfflineChoice;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/**
 * Decides whether one call is admitted, is rejected, or waits. Needs the lock of the circuit's
 * gate.
 *
 * <p>Most calls are decided from memory, by the circuit's <i>view</i>: what a node of the cluster
 * last told this client to do. The view says to admit all calls, to admit none, or to ask the
 * cluster before each call. {@link #decide} makes nine checks in a fixed order, and the first that
 * admits or rejects the call ends the decision. All clients number these checks alike, as "Decide"
 * in docs/internals/protocol.md does.
 *
 * <p>A call can have to wait for the cluster, but it must keep most of its time. So it spends at
 * most a tenth of its time waiting for a view or for the end of a hold, and at most a quarter
 * waiting for a permit. With a timeout of 200 ms, that is 200 / 10 = 20 ms and 200 / 4 = 50 ms. No
 * such wait is longer than the setting {@code acquireTimeout}, which is 1 s by default.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>gate: the object that has all that this process knows about one circuit. It admits or
 *       rejects that circuit's calls.
 *   <li>ticket: the object that stands for an admitted call until the call ends.
 *   <li>probe: a real call that tests whether the dependency is back, while the circuit is
 *       half-open.
 *   <li>permit: the cluster's permission for one probe.
 *   <li>sibling: a call of the same circuit that begins beside a probe, before that probe is 100 ms
 *       old. It can have to wait for the probe's end.
 *   <li>hold: a short time in which new calls wait for the cluster's answer, because this process
 *       has just reported enough failures to open the circuit.
 *   <li>offline breaker: a classic breaker in this process. It decides while the client cannot
 *       reach the cluster, and while the cluster has suspended this client because only its calls
 *       fail.
 *   <li>shedding: an adaptive circuit rejects a part of the calls without opening, because its
 *       dependency is overloaded or down.
 * </ul>
 *
 * <p>A ticket also has an <i>origin</i>, which names the state of the circuit that has admitted the
 * call. With {@link Origin#TOTALS}, the call counts only in the statistics, and cannot change the
 * state.
 */
public final class Decide {
  /** A call that is rejected during a hold is told to retry after this time. */
  private static final long RETRY_SOON = 100 * MILLI;

  /** A sibling without a deadline waits so long for its probe. */
  private static final long LONGEST_WAIT = 120 * SECOND;

  private Decide() {}

  /**
   * Makes the nine checks, and returns a ticket or a rejection. Most calls of a healthy circuit
   * skip this method, because {@link Lane} caches its result.
   *
   * @return null if the call must wait, and then ask again
   */
  public static @Nullable Admission decide(Gate gate, Caller caller, long now) {
    // 1. Inside a probe. A call that the probe's own code makes passes, or the probe would fail.
    if (gate.probes.includeCaller(now)) {
      return start(gate, caller, Origin.TOTALS, now);
    }
    // The call is back from waiting for a probe as a sibling. Its next wait, as for a permit,
    // counts from now.
    if (caller.waitsForProbe) {
      caller.waitsForProbe = false;
      caller.waitsSince = now;
    }
    long waitUntil = endOfWait(gate, caller, caller.deadline / 10);

    // 2. View. The call waits if the view is missing or out of date. The feed is the part of the
    // client that fetches views.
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
      // The open period can be over before the half-open view arrives. `advice` then chooses the
      // time to retry, which grows while callers keep returning.
      long retryAt = now < view.retryAt ? view.retryAt : gate.advice.retryAt(now);
      return reject(gate, caller, view.state, view.reason, retryAt, now);
    }

    // 6. Half-open.
    if (view.admit == Admit.ASK) {
      return decideProbe(gate, caller, now);
    }

    // 7. Shedding and limit. The limit is how many calls this client may run at a time in an
    // overload, and `gate.load` counts them. A call inside another call of this circuit can share
    // that call's place under the limit, its slot. It then passes without a check.
    boolean sheds = view.json.has("shedding");
    if (sheds && caller.outer != null && caller.outer.sharesSlot()) {
      return start(gate, caller, gate.origin(), now);
    }
    if (view.limited ? !gate.load.admits(now) : sheds && !isInShare(view, now)) {
      return rejectExcess(gate, caller, view, now);
    }

    // 8. Ramp: a time after the circuit has closed, in which the part of the calls that it admits
    // rises gradually to all.
    if (!sheds && !view.limited && !isInShare(view, now)) {
      return rejectExcess(gate, caller, view, now);
    }

    // 9. Admit.
    return start(gate, caller, gate.origin(), now);
  }

  /** Draws at random whether a call is among the part that shedding or a ramp admits. */
  private static boolean isInShare(View view, long now) {
    return ThreadLocalRandom.current().nextDouble() < view.admittedShare(now);
  }

  /** Rejects a call for which shedding, a limit or a ramp has no room. */
  private static Rejection rejectExcess(Gate gate, Caller caller, View view, long now) {
    String reason = view.json.object("shedding").text("reason", "the circuit has just closed");
    Json rejection = view.json.object("rejection");
    // The backlog gives each rejected call its own time to retry, so that they return one by one.
    long retryAt = gate.backlog.retryAt(rejection, now);
    return reject(gate, caller, view.state, rejection.text("reason", reason), retryAt, now);
  }

  /**
   * Returns until when the call waits for a view, or 0 if it need not wait.
   *
   * <p>A node that has lost the majority of its cluster sends no valid view. But it can still tell
   * that an operator has forced the circuit open or closed. {@code gate.heard} keeps such an order,
   * and the gate obeys it once a wait for a view has run out.
   */
  private static long awaitView(Gate gate, ViewSource feed, Caller caller, long now) {
    // `freshAt` is 0 if the known view is current, and else the end of the wait for a new one.
    long freshAt = feed.need(now);
    boolean missing = gate.view.isMissing();
    // An offline client does not wait, unless a node can still tell it an operator's order
    // (`isAwaited`). Nor does a call wait if no node has a majority and such an order decides
    // (`endsWaits`).
    if ((gate.isOffline(now) && !gate.heard.isAwaited(now))
        || gate.heard.endsWaits(now)
        || (!missing && freshAt == 0)) {
      return 0;
    }
    long wait = caller.deadline / 10;
    // A new client needs time for its own start, such as the loading of classes. That time extends
    // the wait, up to half of the call's time in all.
    long warmUp =
        Math.min(gate.context.uplink.warmUpSince(caller.askedAt, now), caller.deadline / 2 - wait);
    // If the cluster does not have the circuit, `await` asks it to create the circuit.
    long until =
        Math.min(
            endOfWait(gate, caller, wait + warmUp),
            missing ? gate.registration.await(now) : freshAt);
    // The node in use does not answer, so ask further nodes.
    if (feed.offlineAt() != NEVER && until >= caller.askedAt) {
      feed.searchNodes(Math.min(until - caller.askedAt, wait));
    }
    if (now >= until) {
      gate.heard.onWaitInVain();
      gate.chooseBreaker(now);
    }
    return until;
  }

  /**
   * Returns when a wait for the cluster ends. {@code limit} is the part of the call's time that the
   * wait may use. The wait ends at once if no node can be reached.
   */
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

  /** Decides in the half-open state: the call takes a permit, waits for one, or gets none. */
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
    // Ask for a permit, unless the cluster has set a pause. A call that cannot wait asks too, so
    // that the next call can use the permit. A call whose wait is over has asked already.
    if (now >= gate.permits.askAt && (now < waitUntil || caller.change == null)) {
      gate.context.uplink.acquire(gate.name);
      if (now < waitUntil) {
        return await(gate, caller, waitUntil);
      }
    }
    return decideWithoutPermit(gate, caller, gate.view.reason, gate.permits.askAt, now);
  }

  /**
   * Decides about a call of a half-open circuit that cannot be the probe. Such a call is normally
   * rejected.
   *
   * <p>Some programs cancel a whole group of calls if one of them is rejected, and so would cancel
   * the probe. In such a program, a sibling waits for the probe's end instead. The sibling is
   * <i>overdue</i> after 30 s, or after a quarter of its time if that is shorter. The first 8
   * overdue siblings of a probe are admitted. The others are rejected when their whole time has
   * passed.
   */
  private static @Nullable Admission decideWithoutPermit(
      Gate gate, Caller caller, @Nullable String reason, long pausedUntil, long now) {
    long overdueAt = caller.askedAt + Math.min(Probes.TIMEOUT, caller.deadline / 4);
    long givesUpAt = caller.askedAt + (caller.deadline == NEVER ? LONGEST_WAIT : caller.deadline);
    // `detain` says whether this call is a sibling that must wait, and `passOverdue` whether it is
    // among the first 8. A call whose thread was interrupted does not wait.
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
        Math.max(pausedUntil, gate.advice.retryAt(now)),
        now);
  }

  /** Decides with the offline breaker, unless the client is set to allow or reject all calls. */
  private static @Nullable Admission decideLocally(
      Gate gate, Caller caller, OfflineBreaker breaker, long now) {
    GateContext context = gate.context;
    // If the offline breaker decides only because requests for permits get no answer, keep asking.
    // An answer hands the decision back to the cluster.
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
      return start(gate, caller, gate.origin(), now);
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

  /** Admits the call: makes its ticket, and counts it as running. */
  private static Ticket start(Gate gate, Caller caller, Origin origin, long now) {
    var ticket = new Ticket(gate, caller.handle, origin, now, gate.view.slow);
    gate.load.begin(ticket, caller.timeout, caller.outer);
    ticket.waited = now - caller.askedAt;
    // If the policy counts slow calls, `running` watches for the moment at which this one is slow.
    if (ticket.slow > 0) {
      gate.running.add(ticket);
    }
    return ticket;
  }

  /**
   * Counts a call that an adapter, such as that for Resilience4j, has rejected without asking this
   * class. The log mentions the rejection only if the circuit itself rejects calls too.
   */
  public static void countOutsideRejection(Gate gate) {
    long now = Clock.read();
    gate.recorder.countRejection();
    gate.readiness.onRejected(now, now);
    if (!gate.admitsAll(now)) {
      RejectionKind cause =
          cause(gate, gate.breaker == null ? gate.view.state : gate.breaker.state);
      gate.context.rejections.note(gate.rejections, cause, cause.explain(gate.view), now);
    }
  }

  private static RejectionKind cause(Gate gate, State state) {
    RejectionKind ofState = state == State.HALF_OPEN ? RejectionKind.HALF_OPEN : RejectionKind.OPEN;
    if (gate.breaker != null) {
      // A standalone client is set to work without any cluster, so its rejections do not say
      // "offline".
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
    // A consumer of a queue asks `readiness` when to try its next call. A rejection can delay that.
    gate.readiness.onRejected(retryAt, now);
    // `gate.own` models the breaker that this process would have without Brama, to time the probes
    // of the offline breaker. It learns of the calls that were rejected because of failures.
    if (caller.cause != RejectionKind.FORCED
        && caller.cause != RejectionKind.RAMP
        && caller.cause != RejectionKind.SHEDDING) {
      gate.own.add(1, false, gate.view.offline, now);
    }
    return new Rejection(gate.name, state, reason, Clock.timeUntil(retryAt, now));
  }
}

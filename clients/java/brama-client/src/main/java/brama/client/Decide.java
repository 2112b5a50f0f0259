package brama.client;

import static brama.client.Clock.MILLI;
import static brama.client.Clock.NEVER;
import static brama.client.Clock.SECOND;

import brama.client.ClientBuilder.Unreachable;
import brama.client.View.Admit;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/** Admits or rejects calls: "Decide" and "Probes" in protocol.md. Needs the gate's lock. */
final class Decide {
  static final long RETRY_SOON = 100 * MILLI;

  /** A permit waits so long for the next call, or calls that cannot wait would never get one. */
  private static final long KEEP_PERMIT = SECOND;

  /** The pause between requests for a permit while the circuit is offline for lack of answers. */
  private static final long UNANSWERED_PAUSE = SECOND;

  /** A sibling without a deadline waits so long for its probe. */
  private static final long LONGEST_WAIT = 120 * SECOND;

  /** The request of one caller. */
  static final class Caller {
    final Classifier classifier;
    final long askedAt;
    final long timeout;

    /** The running call of its circuit in which it has begun. */
    final @Nullable Ticket outer;

    /** The time that the call has, or 0 if it must not wait. */
    long deadline;

    /** Without an answer, the caller asks again after {@link #change} or at this time. */
    long until;

    @Nullable CompletableFuture<Boolean> change;

    /** When its wait for the cluster has begun. That begins anew after a wait for a probe. */
    long waitsSince;

    boolean waitsForProbe;
    boolean hasWaitedForProbe;
    boolean interrupted;

    // The cause and the explanation of the call's rejection.
    private RejectionCause cause = RejectionCause.OPEN;
    private String explanation = "";

    Caller(
        Classifier classifier, long askedAt, long deadline, long timeout, @Nullable Ticket outer) {
      this.outer = outer;
      this.timeout = timeout;
      this.waitsSince = askedAt;
      this.classifier = classifier;
      this.askedAt = askedAt;
      this.deadline = deadline;
    }

    RejectedException exception(Rejection rejection) {
      return cause.isState()
          ? new RejectedException(rejection)
          : new RejectedException(rejection, cause, explanation);
    }
  }

  private record Permit(Origin origin, String id, long until) {}

  /** Until this time, calls are rejected without a request for a permit. */
  long askAt;

  final Advice advice = new Advice();

  private final Gate gate;
  private final Backlog backlog = new Backlog();
  private @Nullable Permit permit;

  Decide(Gate gate) {
    this.gate = gate;
  }

  static @Nullable Duration timeUntil(long time, long now) {
    return time >= NEVER ? null : Duration.ofMillis((Math.max(time - now, 0) + MILLI - 1) / MILLI);
  }

  /** Returns null if the caller waits. */
  @Nullable Admission decide(Caller caller, long now) {
    if (gate.probes.includeCaller(now)) {
      return start(caller, Origin.TOTALS, now);
    } else if (caller.waitsForProbe) {
      caller.waitsForProbe = false;
      caller.waitsSince = now;
    }
    long waitUntil = endOfWait(caller, caller.deadline / 10);
    Feed feed = gate.feed;
    long viewUntil = feed == null ? 0 : awaitView(feed, caller, now);
    if (now < viewUntil) {
      return await(caller, viewUntil);
    }
    View view = gate.view;
    if (gate.breaker != null) {
      return decideLocally(caller, gate.breaker, now);
    } else if (gate.hold != null) {
      return now < waitUntil
          ? await(caller, Math.min(waitUntil, gate.hold.until))
          : reject(caller, view.state, gate.hold.reason, now + RETRY_SOON, now);
    } else if (view.admit == Admit.NONE) {
      long retryAt = now < view.retryAt ? view.retryAt : advice.retryAt(now);
      return reject(caller, view.state, view.reason, retryAt, now);
    } else if (view.admit == Admit.ASK) {
      return decideProbe(caller, now);
    } else if (caller.outer != null && caller.outer.sharesSlot() && view.json.has("shedding")) {
      return start(caller, gate.origin(), now);
    } else if (view.limited
        ? !gate.load.admits(now)
        : ThreadLocalRandom.current().nextDouble() >= view.admittedShare(now)) {
      String reason = view.json.object("shedding").text("reason", "the circuit has just closed");
      Json rejection = view.json.object("rejection"); // Older nodes do not send it.
      long retryAt = backlog.retryAt(rejection, now);
      return reject(caller, view.state, rejection.text("reason", reason), retryAt, now);
    }
    return start(caller, gate.origin(), now);
  }

  /** Takes the answer to a request. {@code origin} is null without a permit. */
  void onAnswer(@Nullable Origin origin, String id, long nextAskAt, long now) {
    returnOldPermit(NEVER);
    askAt = nextAskAt;
    gate.unansweredAt = NEVER;
    gate.offlineCalls.onOnline();
    permit = origin == null ? null : new Permit(origin, id, now + KEEP_PERMIT);
    returnOldPermit(now);
  }

  /** A request from {@code askedAt} has been neither granted nor refused. */
  void onNoAnswer(long askedAt, long pause, long now) {
    if (gate.view.admit == Admit.ASK && gate.unansweredAt == NEVER) {
      gate.unansweredAt = askedAt + gate.context.settings.unreachableAfter;
    }
    askAt = now + (now >= gate.unansweredAt ? UNANSWERED_PAUSE : pause);
  }

  long permitUntil() {
    return permit == null ? NEVER : permit.until;
  }

  void returnOldPermit(long now) {
    if (permit != null && (now >= permit.until || !permit.origin.equals(gate.origin()))) {
      gate.recorder.returnPermit(permit.origin, permit.id);
      permit = null;
    }
  }

  /** Returns until when the call waits for a view. After that, a heard mode applies. */
  private long awaitView(Feed feed, Caller caller, long now) {
    long freshAt = feed.need(now);
    boolean missing = gate.view.isMissing();
    if ((gate.isOffline(now) && !gate.heard.isAwaited(now))
        || gate.heard.endsWaits(now)
        || (!missing && freshAt == 0)) {
      return 0;
    }
    long wait = caller.deadline / 10;
    long warmUp =
        Math.min(gate.context.warmUp.since(caller.askedAt, now), caller.deadline / 2 - wait);
    long until =
        Math.min(
            endOfWait(caller, wait + warmUp), missing ? gate.registration.await(now) : freshAt);
    if (feed.offlineAt != NEVER && until >= caller.askedAt) {
      feed.search.need(Math.min(until - caller.askedAt, wait));
    }
    if (now >= until) {
      gate.heard.onWaitInVain();
      gate.chooseBreaker(now);
    }
    return until;
  }

  private long endOfWait(Caller caller, long limit) {
    Context context = gate.context;
    long most = context.nodes.unreachable ? 0 : context.settings.acquireTimeout;
    return Math.min(caller.askedAt + limit, caller.waitsSince + most);
  }

  private @Nullable Admission await(Caller caller, long until) {
    caller.until = until;
    caller.change = gate.nextChange();
    return null;
  }

  private @Nullable Admission decideProbe(Caller caller, long now) {
    returnOldPermit(now);
    if (permit != null) {
      Ticket ticket = start(caller, permit.origin, now);
      ticket.permit = permit.id;
      permit = null;
      if (!ticket.permit.isEmpty()) {
        gate.probes.add(ticket, caller);
      }
      return ticket;
    }
    long waitUntil = endOfWait(caller, caller.deadline / 4);
    // A caller whose wait is over has asked already.
    if (now >= askAt && (now < waitUntil || caller.change == null)) {
      gate.context.requester.acquire(gate);
      if (now < waitUntil) {
        return await(caller, waitUntil);
      }
    }
    return decideWithoutPermit(caller, gate.view.reason, askAt, now);
  }

  private @Nullable Admission decideWithoutPermit(
      Caller caller, @Nullable String reason, long pausedUntil, long now) {
    long overdueAt = caller.askedAt + Math.min(Probes.TIMEOUT, caller.deadline / 4);
    long givesUpAt = caller.askedAt + (caller.deadline == NEVER ? LONGEST_WAIT : caller.deadline);
    if (!caller.interrupted && gate.probes.detain(caller.askedAt, givesUpAt)) {
      if (now >= overdueAt && gate.probes.passOverdue(caller.askedAt)) {
        Ticket sibling = start(caller, Origin.TOTALS, now);
        sibling.overdue = true;
        return sibling;
      } else if (now < givesUpAt) {
        caller.waitsForProbe = true;
        caller.hasWaitedForProbe = true;
        return await(caller, now < overdueAt ? overdueAt : givesUpAt);
      }
    }
    gate.probes.onRejected(caller, now);
    return reject(caller, State.HALF_OPEN, reason, Math.max(pausedUntil, advice.retryAt(now)), now);
  }

  private @Nullable Admission decideLocally(Caller caller, OfflineBreaker breaker, long now) {
    Context context = gate.context;
    if (now >= Math.max(gate.unansweredAt, askAt) && !gate.isOffline(now)) {
      context.requester.acquire(gate); // The call does not wait for the answer.
    }
    Unreachable choice = offlineChoice();
    if (choice == Unreachable.REJECT) {
      return reject(
          caller,
          State.OPEN,
          "the cluster does not decide about this circuit now",
          now + SECOND,
          now);
    } else if (choice == Unreachable.ALLOW || breaker.state == State.CLOSED) {
      return start(caller, gate.origin(), now);
    } else if (breaker.state == State.OPEN) {
      return reject(caller, State.OPEN, breaker.reason, breaker.retryAt, now);
    } else if (breaker.probe != null) {
      return decideWithoutPermit(caller, breaker.reason, now, now);
    }
    Ticket ticket = start(caller, Origin.TOTALS, now);
    breaker.probe = ticket;
    breaker.retryAt = now + Probes.TIMEOUT;
    gate.probes.add(ticket, caller);
    return ticket;
  }

  private Ticket start(Caller caller, Origin origin, long now) {
    var ticket = new Ticket(gate, caller.classifier, origin, now, gate.view.slow);
    gate.load.begin(ticket, caller.timeout, caller.outer);
    ticket.waited = now - caller.askedAt;
    if (ticket.slow > 0) {
      gate.running.add(ticket);
    }
    return ticket;
  }

  private Unreachable offlineChoice() {
    Context context = gate.context;
    return gate.suspended || context.isAlone() ? Unreachable.LOCAL : context.settings.onUnreachable;
  }

  boolean admitsAll(long now) {
    OfflineBreaker breaker = gate.breaker;
    View view = gate.view;
    if (breaker != null) {
      Unreachable choice = offlineChoice();
      return choice == Unreachable.ALLOW
          || (choice == Unreachable.LOCAL && breaker.state == State.CLOSED);
    }
    return gate.hold == null
        && view.admit == Admit.ALL
        && !view.limited
        && !view.json.has("shedding")
        && view.admittedShare(now) >= 1;
  }

  /** Counts a call that an adapter has rejected. The log follows only the circuit's own state. */
  void countOutsideRejection() {
    long now = Clock.read();
    gate.recorder.countRejection();
    if (!admitsAll(now)) {
      RejectionCause cause = cause(gate.breaker == null ? gate.view.state : gate.breaker.state);
      gate.context.rejections.note(gate.rejections, cause, cause.explain(gate.view), now);
    }
  }

  private RejectionCause cause(State state) {
    RejectionCause ofState =
        state == State.HALF_OPEN ? RejectionCause.HALF_OPEN : RejectionCause.OPEN;
    if (gate.breaker != null) {
      if (gate.context.standalone) {
        return ofState;
      }
      return gate.suspended ? RejectionCause.SUSPENDED : RejectionCause.OFFLINE;
    } else if (gate.hold != null) {
      return RejectionCause.HOLD;
    } else if (state != State.CLOSED) {
      return gate.view.mode == Mode.FORCED_OPEN ? RejectionCause.FORCED : ofState;
    }
    return gate.view.json.has("shedding") ? RejectionCause.SHEDDING : RejectionCause.RAMP;
  }

  private Rejection reject(
      Caller caller, State state, @Nullable String reason, long retryAt, long now) {
    caller.cause = cause(state);
    caller.explanation = caller.cause.explain(gate.view);
    gate.context.rejections.note(gate.rejections, caller.cause, caller.explanation, now);
    gate.recorder.countRejection();
    if (caller.cause != RejectionCause.FORCED
        && caller.cause != RejectionCause.RAMP
        && caller.cause != RejectionCause.SHEDDING) {
      gate.own.add(1, false, gate.view.offline, now);
    }
    return new Rejection(gate.name, state, reason, timeUntil(retryAt, now));
  }
}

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
final class Decider {
  static final long RETRY_SOON = 100 * MILLI;

  /** A permit waits so long for the next call, or calls that cannot wait would never get one. */
  private static final long KEEP_PERMIT = SECOND;

  /** The pause between requests for a permit while the circuit is offline for lack of answers. */
  private static final long UNANSWERED_PAUSE = SECOND;

  /** A sibling without a deadline waits so long for its probe. */
  private static final long LONGEST_WAIT = 120 * SECOND;

  /** The request of one caller. */
  static final class Ask {
    final Judge judge;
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

    Ask(Judge judge, long askedAt, long deadline, long timeout, @Nullable Ticket outer) {
      this.outer = outer;
      this.timeout = timeout;
      this.waitsSince = askedAt;
      this.judge = judge;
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

  final ProbeAdvice advice = new ProbeAdvice();

  private final Gate gate;
  private final Backlog backlog = new Backlog();
  private @Nullable Permit permit;

  Decider(Gate gate) {
    this.gate = gate;
  }

  static @Nullable Duration timeUntil(long time, long now) {
    return time >= NEVER ? null : Duration.ofMillis((Math.max(time - now, 0) + MILLI - 1) / MILLI);
  }

  /** Returns null if the caller waits. */
  @Nullable Admission decide(Ask ask, long now) {
    if (gate.probes.includeCaller(now)) {
      return start(ask, Origin.TOTALS, now);
    } else if (ask.waitsForProbe) {
      ask.waitsForProbe = false;
      ask.waitsSince = now;
    }
    long waitUntil = endOfWait(ask, ask.deadline / 10);
    Feed feed = gate.feed;
    long viewUntil = feed == null ? 0 : awaitView(feed, ask, now);
    if (now < viewUntil) {
      return await(ask, viewUntil);
    }
    View view = gate.view;
    if (gate.breaker != null) {
      return decideLocally(ask, gate.breaker, now);
    } else if (gate.hold != null) {
      return now < waitUntil
          ? await(ask, Math.min(waitUntil, gate.hold.until))
          : reject(ask, view.state, gate.hold.reason, now + RETRY_SOON, now);
    } else if (view.admit == Admit.NONE) {
      long retryAt = now < view.retryAt ? view.retryAt : advice.retryAt(now);
      return reject(ask, view.state, view.reason, retryAt, now);
    } else if (view.admit == Admit.ASK) {
      return decideProbe(ask, now);
    } else if (ask.outer != null && ask.outer.lendsPlace() && view.json.has("shedding")) {
      return start(ask, gate.origin(), now);
    } else if (view.limited
        ? !gate.load.admits(now)
        : ThreadLocalRandom.current().nextDouble() >= view.admittedShare(now)) {
      String reason = view.json.object("shedding").text("reason", "the circuit has just closed");
      Json rejection = view.json.object("rejection"); // Older nodes do not send it.
      long retryAt = backlog.retryAt(rejection, now);
      return reject(ask, view.state, rejection.text("reason", reason), retryAt, now);
    }
    return start(ask, gate.origin(), now);
  }

  /** Takes the answer to a request. {@code origin} is null without a permit. */
  void onAnswer(@Nullable Origin origin, String id, long nextAskAt, long now) {
    returnOldPermit(NEVER);
    askAt = nextAskAt;
    gate.unansweredAt = NEVER;
    gate.recovery.onOnline();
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
  private long awaitView(Feed feed, Ask ask, long now) {
    long freshAt = feed.need(now);
    boolean missing = gate.view.isMissing();
    if ((gate.isOffline(now) && !gate.heard.isAwaited(now))
        || gate.heard.endsWaits(now)
        || (!missing && freshAt == 0)) {
      return 0;
    }
    long wait = ask.deadline / 10;
    long warmUp = Math.min(gate.context.warmUp.since(ask.askedAt, now), ask.deadline / 2 - wait);
    long until =
        Math.min(endOfWait(ask, wait + warmUp), missing ? gate.registration.await(now) : freshAt);
    if (feed.offlineAt != NEVER && until >= ask.askedAt) {
      feed.search.need(Math.min(until - ask.askedAt, wait));
    }
    if (now >= until) {
      gate.heard.onWaitInVain();
      gate.chooseBreaker(now);
    }
    return until;
  }

  private long endOfWait(Ask ask, long limit) {
    Context context = gate.context;
    long most = context.nodes.unreachable ? 0 : context.settings.acquireTimeout;
    return Math.min(ask.askedAt + limit, ask.waitsSince + most);
  }

  private @Nullable Admission await(Ask ask, long until) {
    ask.until = until;
    ask.change = gate.nextChange();
    return null;
  }

  private @Nullable Admission decideProbe(Ask ask, long now) {
    returnOldPermit(now);
    if (permit != null) {
      Ticket ticket = start(ask, permit.origin, now);
      ticket.permit = permit.id;
      permit = null;
      if (!ticket.permit.isEmpty()) {
        gate.probes.add(ticket, ask);
      }
      return ticket;
    }
    long waitUntil = endOfWait(ask, ask.deadline / 4);
    // A caller whose wait is over has asked already.
    if (now >= askAt && (now < waitUntil || ask.change == null)) {
      gate.context.requester.acquire(gate);
      if (now < waitUntil) {
        return await(ask, waitUntil);
      }
    }
    return decideWithoutPermit(ask, gate.view.reason, askAt, now);
  }

  private @Nullable Admission decideWithoutPermit(
      Ask ask, @Nullable String reason, long pausedUntil, long now) {
    long overdueAt = ask.askedAt + Math.min(Probes.TIMEOUT, ask.deadline / 4);
    long givesUpAt = ask.askedAt + (ask.deadline == NEVER ? LONGEST_WAIT : ask.deadline);
    if (!ask.interrupted && gate.probes.detain(ask.askedAt, givesUpAt)) {
      if (now >= overdueAt && gate.probes.passOverdue(ask.askedAt)) {
        Ticket sibling = start(ask, Origin.TOTALS, now);
        sibling.overdue = true;
        return sibling;
      } else if (now < givesUpAt) {
        ask.waitsForProbe = true;
        ask.hasWaitedForProbe = true;
        return await(ask, now < overdueAt ? overdueAt : givesUpAt);
      }
    }
    gate.probes.onRejected(ask, now);
    return reject(ask, State.HALF_OPEN, reason, Math.max(pausedUntil, advice.retryAt(now)), now);
  }

  private @Nullable Admission decideLocally(Ask ask, OfflineBreaker breaker, long now) {
    Context context = gate.context;
    if (now >= Math.max(gate.unansweredAt, askAt) && !gate.isOffline(now)) {
      context.requester.acquire(gate); // The call does not wait for the answer.
    }
    Unreachable choice = offlineChoice();
    if (choice == Unreachable.REJECT) {
      return reject(
          ask, State.OPEN, "the cluster does not decide about this circuit now", now + SECOND, now);
    } else if (choice == Unreachable.ALLOW || breaker.state == State.CLOSED) {
      return start(ask, gate.origin(), now);
    } else if (breaker.state == State.OPEN) {
      return reject(ask, State.OPEN, breaker.reason, breaker.retryAt, now);
    } else if (breaker.probe != null) {
      return decideWithoutPermit(ask, breaker.reason, now, now);
    }
    Ticket ticket = start(ask, Origin.TOTALS, now);
    breaker.probe = ticket;
    breaker.retryAt = now + Probes.TIMEOUT;
    gate.probes.add(ticket, ask);
    return ticket;
  }

  private Ticket start(Ask ask, Origin origin, long now) {
    var ticket = new Ticket(gate, ask.judge, origin, now, gate.view.slow);
    gate.load.begin(ticket, ask.timeout, ask.outer);
    ticket.waited = now - ask.askedAt;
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

  private Rejection reject(Ask ask, State state, @Nullable String reason, long retryAt, long now) {
    ask.cause = cause(state);
    ask.explanation = ask.cause.explain(gate.view);
    gate.context.rejections.note(gate.rejections, ask.cause, ask.explanation, now);
    gate.recorder.countRejection();
    if (ask.cause != RejectionCause.FORCED
        && ask.cause != RejectionCause.RAMP
        && ask.cause != RejectionCause.SHEDDING) {
      gate.own.add(1, false, gate.view.offline, now);
    }
    return new Rejection(gate.name, state, reason, timeUntil(retryAt, now));
  }
}

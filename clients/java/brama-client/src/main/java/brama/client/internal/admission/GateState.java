package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.CircuitName;
import brama.client.State;
import brama.client.internal.admission.context.GateContext;
import brama.client.internal.admission.context.ViewSource;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.offline.ShadowBreaker;
import brama.client.internal.admission.rejection.RejectionLog;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Json;
import brama.client.internal.base.OfflineChoice;
import brama.client.internal.outcome.Cause;
import org.jspecify.annotations.Nullable;

/**
 * The state that the parts of a {@link Gate} share. Only its volatile fields can be read without
 * the gate's lock. Times are in nanoseconds. See "Watch" in docs/internals/protocol.md.
 */
public abstract class GateState {
  /** The time to retry of a client that is set to reject all calls offline. */
  static final long RETRY_OFFLINE = SECOND;

  /** Calls from {@code since} on have {@code origin}, and earlier calls have {@code before}. */
  private record Era(Origin origin, long since, Origin before) {}

  public final CircuitName name;
  final GateContext context;

  final RejectionLog.Entry rejections;

  /** Rejects nothing, and only times the probes of the offline breaker. */
  final ShadowBreaker shadow = new ShadowBreaker();

  final Unanswered unanswered = new Unanswered();

  /** When a call last succeeded in this process, at least roughly. */
  volatile long succeededAt = -NEVER;

  /** The part of the client that fetches this circuit's views. Null without a cluster. */
  public volatile @Nullable ViewSource feed;

  /** Whether the program has asked for this circuit, and so could declare a policy. */
  public volatile boolean declared;

  public volatile View view = new View(Json.EMPTY, Json.EMPTY, false, 0);

  public volatile Reporting report = Reporting.of(Json.EMPTY);

  /** When the last {@linkplain CallState#isStray stray} call has failed. */
  volatile long strayFailedAt = -NEVER;

  /** Empty to ask for the whole view. */
  String tag = "";

  /** The revision of the last view from a node with a quorum. */
  long revision;

  /** The offline breaker while that decides, and else null. */
  public @Nullable OfflineBreaker breaker;

  @Nullable Hold hold;

  boolean suspended;

  /** The last suspension of this client. Its revision makes sure that it is applied only once. */
  Json lastSuspension = Json.EMPTY;

  /** When the offline breaker takes over because requests for permits get no answer. */
  long unansweredAt = NEVER;

  private volatile Era era = new Era(Origin.NO_VIEW, -NEVER, Origin.NO_VIEW);

  GateState(GateContext context, CircuitName name) {
    this.context = context;
    this.name = name;
    rejections = new RejectionLog.Entry(name);
  }

  public Origin origin() {
    return era.origin;
  }

  /** Returns the origin of a call that began then, for an adapter that tells only its end. */
  public Origin originAt(long time) {
    Era current = era;
    return time >= current.since ? current.origin : current.before;
  }

  // All further methods need the lock.

  void beginEra(Origin next, long now) {
    // An earlier call counts only in the totals, unless the gate had no view then.
    era = new Era(next, now, origin().generation() < 0 ? Origin.NO_VIEW : Origin.TOTALS);
  }

  boolean isOffline(long now) {
    ViewSource source = feed;
    return source == null || now >= source.offlineAt();
  }

  /** Returns whether neither the cluster nor a mode decides about this circuit. */
  boolean lacksCluster(long now) {
    return (isOffline(now) || now >= unansweredAt || view.isMissing()) && now >= view.modeUntil;
  }

  /** A suspended, closed or standalone client uses the breaker, whatever the program has chosen. */
  OfflineChoice offlineChoice() {
    return suspended || context.status.isAlone()
        ? OfflineChoice.LOCAL
        : context.settings.onUnreachable;
  }

  /** Returns whether the circuit is adaptive, by its view or else by the declared policy. */
  boolean isAdaptive() {
    return report.load() || view.declaresAdaptive;
  }

  /** Returns whether a failure is a client error, such as a 404, for which no user has a rule. */
  boolean excuses(Cause failure) {
    return failure.isClientError(isAdaptive()) && !view.hasStatedRule(failure.errorClass());
  }

  /** Returns whether the throttle decides about the calls. */
  boolean throttles(long now) {
    return unanswered.throttle.isOn()
        && context.settings.onUnreachable != OfflineChoice.ALLOW
        && now >= view.modeUntil;
  }

  boolean admitsAll(long now) {
    if (throttles(now)) {
      return false;
    } else if (breaker != null) {
      OfflineChoice choice = offlineChoice();
      return choice == OfflineChoice.ALLOW
          || (choice == OfflineChoice.LOCAL && breaker.state == State.CLOSED);
    }
    return hold == null
        && view.admit == Admit.ALL
        && !view.limited
        && !view.sheds
        && view.admittedShare(now) >= 1;
  }
}

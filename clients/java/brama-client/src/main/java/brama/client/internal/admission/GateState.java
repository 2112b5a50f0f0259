package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.CircuitName;
import brama.client.State;
import brama.client.internal.admission.rejection.RejectionLog;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.admission.view.View.Reporting;
import brama.client.internal.base.Json;
import brama.client.internal.base.OfflineChoice;
import org.jspecify.annotations.Nullable;

/** The state that the parts of a gate share. */
public abstract class GateState {
  /**
   * A call is told to retry after this time if the client is set to reject all calls while it
   * cannot reach the cluster.
   */
  static final long RETRY_OFFLINE = SECOND;

  /**
   * Says which origin a call has, by the time of its start. Calls from {@code since} on have {@code
   * origin}, and earlier calls have {@code before}.
   */
  private record Era(Origin origin, long since, Origin before) {}

  public final CircuitName name;
  final GateContext context;

  /** What the log has said about this circuit's rejections. */
  final RejectionLog.Entry rejections;

  /** Models the breaker that this process would have without Brama, to time offline probes. */
  final OwnBreaker own = new OwnBreaker();

  /** The part of the client that fetches this circuit's views. Null without a cluster. */
  public volatile @Nullable ViewSource feed;

  /**
   * Whether the program has asked for this circuit, and so has had the chance to declare a policy.
   */
  public volatile boolean declared;

  public volatile View view = new View(Json.EMPTY, Json.EMPTY, false, 0);

  /** The node's instructions on which outcomes to report at once. */
  public volatile Reporting report = Reporting.of(Json.EMPTY);

  /** About when a call last succeeded. The real time can be a little later, never earlier. */
  volatile long succeededAt = -NEVER;

  /**
   * When the last <i>stray</i> call has failed. That is a call of which an adapter tells only after
   * its end, on a thread that runs no other call of this circuit. It may still have been made
   * inside such a call, on another thread.
   */
  volatile long strayFailedAt = -NEVER;

  /**
   * The node's fingerprint of the view. The client sends it back, so that a node can leave out a
   * view that has not changed. Empty to ask for the whole view.
   */
  String tag = "";

  /** The revision of the last view from a node with a quorum. */
  long revision;

  /** The offline breaker while that decides, and else null. */
  public @Nullable OfflineBreaker breaker;

  @Nullable Hold hold;

  /** Whether the cluster has told this client to reject its own calls, because only they fail. */
  boolean suspended;

  /**
   * When the offline breaker takes over because requests for permits get no answer, although views
   * still arrive. {@code NEVER} while such requests are answered.
   */
  long unansweredAt = NEVER;

  private volatile Era era = new Era(Origin.NO_VIEW, -NEVER, Origin.NO_VIEW);

  GateState(GateContext context, CircuitName name) {
    this.context = context;
    this.name = name;
    rejections = new RejectionLog.Entry(name);
  }

  /** Returns the origin of a call that is admitted now. */
  public Origin origin() {
    return era.origin;
  }

  /**
   * Returns the origin of a call that began at this time. That is for adapters, which tell of a
   * call only after its end.
   */
  public Origin originAt(long time) {
    Era current = era;
    return time >= current.since ? current.origin : current.before;
  }

  // All further methods need the lock.

  void beginEra(Origin next, long now) {
    // A call that began before now gets `TOTALS`, and so counts only in the statistics. But if the
    // gate had no view then, the call gets `NO_VIEW`, and can still change the state.
    era = new Era(next, now, origin().generation() < 0 ? Origin.NO_VIEW : Origin.TOTALS);
  }

  /** Returns whether the client has no cluster, or has not reached it for too long. */
  boolean isOffline(long now) {
    ViewSource source = feed;
    return source == null || now >= source.offlineAt();
  }

  /** Returns whether neither the cluster nor a mode decides about this circuit. */
  boolean lacksCluster(long now) {
    return (isOffline(now) || now >= unansweredAt || view.isMissing()) && now >= view.modeUntil;
  }

  /**
   * Returns how calls are decided without the cluster: by the offline breaker, or by allowing or
   * rejecting all. The program chooses that. But a suspended client always uses the breaker. So
   * does one that is <i>alone</i>: it is closed, or is set to work without any cluster.
   */
  OfflineChoice offlineChoice() {
    return suspended || context.status.isAlone()
        ? OfflineChoice.LOCAL
        : context.settings.onUnreachable;
  }

  /** Returns whether the circuit would now admit every call. */
  boolean admitsAll(long now) {
    if (breaker != null) {
      OfflineChoice choice = offlineChoice();
      return choice == OfflineChoice.ALLOW
          || (choice == OfflineChoice.LOCAL && breaker.state == State.CLOSED);
    }
    return hold == null
        && view.admit == Admit.ALL
        && !view.limited
        && !view.json.has("shedding")
        && view.admittedShare(now) >= 1;
  }
}

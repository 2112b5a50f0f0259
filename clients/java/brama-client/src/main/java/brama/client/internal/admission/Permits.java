package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View.Admit;
import org.jspecify.annotations.Nullable;

/**
 * Keeps a granted permit until a call takes it, and says when to ask for one. Needs the lock of the
 * circuit's {@link Gate}, the object that admits or rejects its calls.
 *
 * <p>A half-open circuit tests its dependency with a real call, the <i>probe</i>. A fleet of 1,000
 * clients must not send 1,000 probes. So a client first asks the cluster for a <i>permit</i>, and
 * by default the cluster gives out one at a time. A refusal states a pause, during which the client
 * rejects calls without asking.
 *
 * <p>A permit can arrive after the call that asked for it was rejected, because a call waits for
 * only a quarter of its timeout. For example, a call with a timeout of 20 ms waits for 20 / 4 = 5
 * ms, and the answer takes 8 ms. The client then keeps the permit for the next call. Otherwise
 * calls with short timeouts would never probe. If no call takes the permit within a second, the
 * client gives it back, by reporting it with the outcome "ignored".
 *
 * <p>If the requests for permits get no answer for 3 s (by default), this circuit goes
 * <i>offline</i>: a breaker in this process decides about its calls. The client's other circuits
 * are not affected. Calls still cause a request, at most one a second, but do not wait for it.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: the message in which a node of the cluster tells this client whether to admit the
 *       calls of a circuit, and when to report them.
 *   <li>generation: a number that the cluster raises each time a circuit changes its state, or
 *       begins to reject nearly all calls because its dependency is down. Only calls that were
 *       admitted in the current generation can change the state.
 *   <li>origin: the id of the cluster and the generation at the time when a call was admitted.
 * </ul>
 *
 * <p>See "Probes" in docs/internals/protocol.md.
 */
public final class Permits {
  /** How long the client keeps a permit that no call has taken. */
  private static final long KEEP_PERMIT = SECOND;

  /** The pause between requests for a permit while the circuit is offline for lack of answers. */
  private static final long UNANSWERED_PAUSE = SECOND;

  /**
   * The cluster's permission for one call.
   *
   * @param origin the origin that the call gets
   * @param id names the permit in the report of the call. It is empty if the cluster admits the
   *     call as an ordinary one, and not as a probe
   * @param until when the client gives the permit back, if no call has taken it
   */
  record Permit(Origin origin, String id, long until) {}

  /** Until this time, calls are rejected without a request for a permit. */
  long askAt;

  /** How long an unused permit is kept. Only tests change this. */
  public volatile long keepFor = KEEP_PERMIT;

  private final GateState gate;
  private final Recorder recorder;
  private final OfflineCalls offlineCalls;
  private @Nullable Permit permit;

  Permits(GateState gate, Recorder recorder, OfflineCalls offlineCalls) {
    this.gate = gate;
    this.recorder = recorder;
    this.offlineCalls = offlineCalls;
  }

  /**
   * Takes the cluster's answer to a request for a permit.
   *
   * @param origin null if the cluster has refused
   * @param nextAskAt the earliest time for the next request
   */
  public void onAnswer(@Nullable Origin origin, String id, long nextAskAt, long now) {
    returnOldPermit(NEVER);
    askAt = nextAskAt;
    gate.unansweredAt = NEVER;
    offlineCalls.onOnline();
    permit = origin == null ? null : new Permit(origin, id, now + keepFor);
    returnOldPermit(now);
  }

  /** Notes that a request from {@code askedAt} has been neither granted nor refused. */
  public void onNoAnswer(long askedAt, long pause, long now) {
    if (gate.view.admit == Admit.ASK && gate.unansweredAt == NEVER) {
      gate.unansweredAt = askedAt + gate.context.settings.unreachableAfter;
    }
    askAt = now + (now >= gate.unansweredAt ? UNANSWERED_PAUSE : pause);
  }

  long permitUntil() {
    return permit == null ? NEVER : permit.until;
  }

  /** Gives the permit back if it has waited for a second, or if the generation has changed. */
  public void returnOldPermit(long now) {
    if (permit != null && (now >= permit.until || !permit.origin.equals(gate.origin()))) {
      recorder.returnPermit(permit.origin, permit.id);
      permit = null;
    }
  }

  /** Hands the permit to a call. Returns null if there is none. */
  @Nullable Permit take(long now) {
    returnOldPermit(now);
    Permit taken = permit;
    permit = null;
    return taken;
  }
}

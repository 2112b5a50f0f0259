package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View.Admit;
import org.jspecify.annotations.Nullable;

/**
 * Keeps a granted permit until a call takes it, and says when to ask for one. Needs the lock of the
 * circuit's {@link Gate}.
 *
 * <p>A half-open circuit tests its dependency with a real call, the <i>probe</i>. A fleet of 1,000
 * clients must not send 1,000 probes. So a client first asks the cluster for a <i>permit</i>, and
 * by default the cluster gives out one at a time. A refusal states a pause, during which the client
 * rejects calls without asking.
 *
 * <p>A permit can arrive after its caller has left. For example, a call with a timeout of 20 ms
 * waits for only 5 ms, and the answer takes 8 ms. The client then keeps the permit for the next
 * call, or such calls would never probe. If no call takes it in time, the client gives it back, by
 * reporting it with the outcome "ignored".
 *
 * <p>If the requests get no answer for 3 s (by default), this circuit alone goes <i>offline</i>: a
 * breaker in this process decides. Calls still cause a request, at most one a second, but do not
 * wait for it.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: what a node of the cluster tells this client about a circuit: whether to admit calls,
 *       and when to report them.
 *   <li>generation: a number that the cluster raises when a circuit changes its state or stops the
 *       fleet. A call belongs to the generation that has admitted it.
 *   <li>origin: the cluster and the generation of the view that has admitted a call.
 * </ul>
 *
 * <p>See "Probes" in docs/internals/protocol.md.
 */
public final class Permits {
  /** A permit waits so long for the next call, or calls that cannot wait would never get one. */
  private static final long KEEP_PERMIT = SECOND;

  /** The pause between requests for a permit while the circuit is offline for lack of answers. */
  private static final long UNANSWERED_PAUSE = SECOND;

  /** The id is empty if the cluster admits the call without a permit. */
  record Permit(Origin origin, String id, long until) {}

  /** Until this time, calls are rejected without a request for a permit. */
  long askAt;

  public volatile long keepFor = KEEP_PERMIT;

  private final Gate gate;
  private @Nullable Permit permit;

  Permits(Gate gate) {
    this.gate = gate;
  }

  /** Takes the answer to a request. {@code origin} is null without a permit. */
  public void onAnswer(@Nullable Origin origin, String id, long nextAskAt, long now) {
    returnOldPermit(NEVER);
    askAt = nextAskAt;
    gate.unansweredAt = NEVER;
    gate.offlineCalls.onOnline();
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
      gate.recorder.returnPermit(permit.origin, permit.id);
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

package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View.Admit;
import org.jspecify.annotations.Nullable;

/**
 * A half-open circuit admits only a few probes in the whole fleet, so a client needs a permit from
 * the cluster for each. This class keeps a granted permit until a call takes it, and limits how
 * often the client asks for one. Needs the gate's lock. See "Probes" in docs/internals/protocol.md.
 */
public final class Permits {
  private static final long KEEP_PERMIT = SECOND;

  /** The pause between requests for a permit while the circuit is offline for lack of answers. */
  private static final long UNANSWERED_PAUSE = SECOND;

  /** An empty {@code id} admits an ordinary call. At {@code until}, an unused permit goes back. */
  record Permit(Origin origin, String id, long until) {}

  /** Until this time, calls are rejected without a request for a permit. */
  long askAt;

  /** How long an unused permit is kept. Only tests change this. */
  public volatile long keepFor = KEEP_PERMIT;

  private final GateState gate;
  private final ReportBuffer buffer;
  private @Nullable Permit permit;

  Permits(GateState gate, ReportBuffer buffer) {
    this.gate = gate;
    this.buffer = buffer;
  }

  /** Takes the cluster's answer. {@code origin} is null if it has refused. */
  public void onAnswer(@Nullable Origin origin, String id, long nextAskAt, long now) {
    returnOldPermit(NEVER);
    askAt = nextAskAt;
    gate.unansweredAt = NEVER;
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
      buffer.returnPermit(permit.origin, permit.id);
      permit = null;
    }
  }

  @Nullable Permit take(long now) {
    returnOldPermit(now);
    Permit taken = permit;
    permit = null;
    return taken;
  }
}

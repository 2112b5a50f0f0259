package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.internal.admission.view.Origin;
import brama.client.internal.admission.view.View.Admit;
import org.jspecify.annotations.Nullable;

/** The permit that waits for its probe, and when to ask for one. Needs the gate's lock. */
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

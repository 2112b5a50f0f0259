package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import brama.client.State;
import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.admission.offline.OfflineBreaker;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Tells the cluster of a recovery that the client has seen offline. Needs the gate's lock. See
 * "Offline probes" in docs/internals/mechanisms.md.
 */
public final class OfflineCalls {
  private final GateState gate;

  // When the last successful probe began, and when the last failure ended.
  private long probeAt = NEVER;
  private long failureAt = NEVER;

  /** The successes from the first successful probe on. A failure sets this count back to 0. */
  private long successes;

  /** The generation that the item will name. It is 0 while no item is due. */
  private long generation;

  OfflineCalls(GateState gate) {
    this.gate = gate;
  }

  /** Notes a success that was not slow. It must run before that success closes the breaker. */
  void onSuccess(CallState ticket, long now) {
    OfflineBreaker breaker = gate.breaker;
    // An adapter can probe by itself, and tell only the duration of the call.
    if (breaker != null
        && (breaker.period.equals(ticket.period)
            || (ticket.hasStatedDuration() && breaker.state != State.CLOSED))
        && isOffline(now)) {
      probeAt = probeAt == NEVER ? ticket.began : Math.max(probeAt, ticket.began);
    }
    addSuccesses(1);
  }

  void addSuccesses(long count) {
    if (probeAt != NEVER && generation == 0) {
      successes = Math.min(successes + count, Integer.MAX_VALUE);
    }
  }

  void onFailure(long now) {
    if (!isEmpty() || isOffline(now)) {
      failureAt = now;
      successes = 0;
    }
  }

  /** Makes the item due if the view still says open or half-open, and else forgets the calls. */
  public void onOnline() {
    View view = gate.view;
    if (isEmpty() || view.modeUntil != 0 || (view.admit != Admit.NONE && view.admit != Admit.ASK)) {
      forget();
    } else if (generation == 0) {
      generation = view.generation;
      gate.context.uplink.report(gate.name, false, false);
    }
  }

  void addTo(List<Taken> items) {
    if (generation != 0) {
      long now = Clock.read();
      Json ages =
          Json.of(
              "probe_age_ms",
              age(probeAt, now),
              "failure_age_ms",
              age(failureAt, now),
              "successes",
              successes);
      items.add(
          new Taken(
              Json.of("generation", generation, "summary", Json.EMPTY, "offline", ages), now, 0));
      forget();
    }
  }

  void forget() {
    probeAt = NEVER;
    failureAt = NEVER;
    successes = 0;
    generation = 0;
  }

  private boolean isEmpty() {
    return probeAt == NEVER && failureAt == NEVER;
  }

  /** The calls of a suspended client need no extra item. */
  private boolean isOffline(long now) {
    return gate.lacksCluster(now) && !gate.suspended;
  }

  private static @Nullable Long age(long time, long now) {
    return time == NEVER ? null : (now - time) / MILLI;
  }
}

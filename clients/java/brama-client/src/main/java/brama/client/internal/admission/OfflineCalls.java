package brama.client.internal.admission;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import brama.client.State;
import brama.client.internal.admission.items.Outcomes.Taken;
import brama.client.internal.admission.view.View;
import brama.client.internal.admission.view.View.Admit;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * What a circuit has seen of its dependency while it was offline. The cluster can count it as a
 * probe. Needs the gate's lock.
 */
public final class OfflineCalls {
  private final Gate gate;

  // When the last successful probe began, and when the last failure ended.
  private long probeAt = NEVER;
  private long failureAt = NEVER;

  /** The successes from the first such probe on, or since a later failure. */
  private long successes;

  /** The generation of the view that has made the report due, or 0. */
  private long generation;

  OfflineCalls(Gate gate) {
    this.gate = gate;
  }

  /** Follows a success that was not slow, before the offline breaker learns of it. */
  void onSuccess(Ticket ticket, long now) {
    OfflineBreaker breaker = gate.breaker;
    // An adapter's own breaker makes its probes as past calls.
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

  /** Follows each answer after which the cluster decides again. */
  public void onOnline() {
    View view = gate.view;
    if (isEmpty() || view.modeUntil != 0 || (view.admit != Admit.NONE && view.admit != Admit.ASK)) {
      forget();
    } else if (generation == 0) {
      generation = view.generation;
      gate.context.uplink.report(gate, false, false);
    }
  }

  /** Adds the item if it is due, and does so once. */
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

  private boolean isOffline(long now) {
    return gate.lacksCluster(now) && !gate.suspended;
  }

  private static @Nullable Long age(long time, long now) {
    return time == NEVER ? null : (now - time) / MILLI;
  }
}

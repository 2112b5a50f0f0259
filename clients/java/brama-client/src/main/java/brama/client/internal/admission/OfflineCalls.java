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
 * Tells the cluster of a recovery that the client has seen without it. Needs the lock of the
 * circuit's {@link Gate}, the object that admits or rejects its calls.
 *
 * <p>A client is <i>offline</i> while it cannot reach the cluster. A breaker in this process then
 * decides, and tests the dependency with single calls, its <i>probes</i>. The cluster sees none of
 * that. Suppose that a probe succeeds, and that the program stops making calls before the cluster
 * returns. Then no call would show the recovery to the cluster, and the circuit would stay down. So
 * the client remembers what it has seen, and reports that once, as an extra <i>item</i> (an entry
 * of a report). The cluster can count that item as a successful probe.
 *
 * <p>For example, the last failure ends at 0 s, a successful probe begins at 5 s, and 16 more calls
 * succeed. At 9 s the client is online again, and the node's message about the circuit, the
 * <i>view</i>, says that the circuit is still open. The item says how long ago the failure ended (9
 * - 0 = 9 s), how long ago the probe began (9 - 5 = 4 s), and how many calls have succeeded (1 + 16
 * = 17). It also names the view's <i>generation</i>, a number that the cluster raises at each
 * change of the circuit's state. No item is sent if the circuit is closed, or if an operator has
 * overruled it with a <i>mode</i>.
 *
 * <p>See "Report an offline probe" in docs/internals/protocol.md.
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

  /**
   * Notes a success, which the policy has not counted as a slow call. This must run before that
   * success closes the breaker, because it reads the breaker's state.
   */
  void onSuccess(CallState ticket, long now) {
    OfflineBreaker breaker = gate.breaker;
    // The call is a probe if the breaker has admitted it as one. An adapter, such as that for
    // Resilience4j, can also probe by itself, and tell of the call only after its end, with its
    // duration. Such a call counts as a probe if the breaker is not closed.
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

  /**
   * Notes that the cluster decides again. Makes the item due if the view still says open or
   * half-open, and otherwise forgets the calls.
   */
  public void onOnline() {
    View view = gate.view;
    if (isEmpty() || view.modeUntil != 0 || (view.admit != Admit.NONE && view.admit != Admit.ASK)) {
      forget();
    } else if (generation == 0) {
      generation = view.generation;
      gate.context.uplink.report(gate.name, false, false);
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

  /**
   * Returns whether the breaker decides for lack of the cluster. It also decides while the cluster
   * has suspended this client for its own failures, but those calls need no extra item.
   */
  private boolean isOffline(long now) {
    return gate.lacksCluster(now) && !gate.suspended;
  }

  private static @Nullable Long age(long time, long now) {
    return time == NEVER ? null : (now - time) / MILLI;
  }
}

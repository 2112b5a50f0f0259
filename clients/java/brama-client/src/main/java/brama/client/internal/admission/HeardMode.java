package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.List;

/**
 * Remembers the mode of a circuit that nodes without a quorum have told. Needs the lock of the
 * circuit's {@link Gate}.
 *
 * <p>A <i>mode</i> is an operator's order to reject all calls of a circuit ({@code forced_open}),
 * or to admit all. A client normally learns it from a <i>view</i>, the message in which a node says
 * what to do with a circuit. The client ignores the views of a node without a quorum, because they
 * can be out of date. But an old order is better than none, so the client remembers the mode of
 * such a view: the <i>heard mode</i>.
 *
 * <p>For example, an operator forces a circuit open for an hour, and then two of the three nodes
 * fail. A process that starts now gets no valid view, and would call the dependency. The third node
 * still tells it the mode, so it rejects calls for the rest of the hour.
 *
 * <p>The client obeys a heard mode only if it finds no quorum: each node has answered without one
 * or has failed, a call's wait for a view has run out, or the client is offline. Of two views, the
 * one with the higher <i>revision</i> is newer. A newer view without a mode lifts the known mode.
 *
 * <p>See "Modes without a quorum" in docs/internals/protocol.md.
 */
public final class HeardMode {
  private final Gate gate;

  /** The id of the cluster. It is empty until a node without a quorum has answered. */
  private String cluster = "";

  private Json message = Json.EMPTY;
  private long heardAt;

  /** Whether the gate's view still lacks the heard mode. */
  private boolean isPending;

  /** Whether the client has found no quorum in time for a call. */
  private boolean isDue;

  /** Whether each node has answered without a quorum, or has failed. */
  private volatile boolean isFinal;

  HeardMode(Gate gate) {
    this.gate = gate;
  }

  /** Takes the view of a node without a quorum, if it is the newest of its cluster so far. */
  public void hear(Json view, String from, long now) {
    if (!cluster.isEmpty() && !cluster.equals(from)) {
      return;
    }
    cluster = from;
    if (view.integer("revision", 0) > Math.max(message.integer("revision", 0), gate.revision)) {
      message = view;
      heardAt = now;
      isPending = true;
      if (view.has("mode") || gate.view.modeUntil != 0) {
        gate.tag = ""; // A node with a quorum must answer this with a view.
      }
    }
  }

  /** Notes that no node has a quorum. This method takes the gate's lock itself. */
  public void onNoQuorum() {
    if (!isFinal) {
      gate.change(
          () -> {
            isFinal = !cluster.isEmpty();
            isDue |= isFinal;
          });
    }
  }

  /** Notes that a call's wait for a view has run out, so that the heard mode applies. */
  void onWaitInVain() {
    isDue = true;
  }

  /** Returns whether calls need not wait for a view, because the mode decides. */
  boolean endsWaits(long now) {
    return isFinal && now < gate.view.modeUntil;
  }

  /** Returns whether the circuit is new, and a node without a quorum can tell its mode. */
  boolean isAwaited(long now) {
    return cluster.isEmpty() && gate.revision == 0 && gate.context.lacksQuorum(now);
  }

  /** Puts the mode, or its absence, into the view once no quorum is in reach. */
  void obey(long now) {
    if (!isPending || !(isDue || gate.isOffline(now))) {
      return;
    }
    isPending = false;
    isDue = true;
    if (message.has("mode")
        && now < heardAt + Clock.millis(message.object("mode"), "remaining_ms", NEVER)) {
      gate.setView(withModeOf(message), heardAt);
    } else if (now < gate.view.modeUntil) {
      gate.setView(withModeOf(Json.of("admit", "all", "mode", Json.of("remaining_ms", 0))), now);
    }
  }

  /** Notes that a view with a quorum has arrived. That ends the heard mode, unless it is older. */
  void onView() {
    if (message.integer("revision", 0) > gate.revision && cluster.equals(gate.context.clusterId)) {
      isPending = true;
      gate.tag = "";
    } else {
      forget();
    }
  }

  void forget() {
    cluster = "";
    message = Json.EMPTY;
    isPending = false;
    isDue = false;
    isFinal = false;
  }

  /** Returns a view that decides as the given one does, and keeps the rules of the current one. */
  private Json withModeOf(Json other) {
    Json view = Json.of("generation", gate.view.generation);
    for (String field : List.of("slow_ms", "classes", "offline")) {
      view.put(field, gate.view.json.map().get(field));
    }
    for (String field : List.of("admit", "state", "reason", "retry_after_ms", "mode")) {
      view.put(field, other.map().get(field));
    }
    return view;
  }
}

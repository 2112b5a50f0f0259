package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.List;

/**
 * What the nodes without a quorum have said about the mode of a circuit, if that is newer than its
 * view. Needs the gate's lock.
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

  /** Follows a view with a quorum. That ends the heard mode, unless it is older. */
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

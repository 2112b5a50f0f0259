package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.List;
import java.util.function.ObjLongConsumer;

/**
 * Applies an operator's mode, such as {@code forced_open}, while the cluster has no quorum.
 *
 * <p>A node without a quorum can be far behind, so the client does not follow its views. But a mode
 * lasts until it expires or an operator changes it, so the last one that such a node knows is
 * probably still right. This class keeps that mode, and copies it into the gate's view once the
 * client has failed to find a quorum.
 *
 * <p>Needs the gate's lock. See "Modes without a quorum" in docs/internals/protocol.md.
 */
public final class LastKnownMode {
  private final GateState gate;
  private final ObjLongConsumer<Json> setView;

  /** The id of the cluster. It is empty until a node without a quorum has answered. */
  private String cluster = "";

  /** The newest view from a node without a quorum. It arrived at {@link #receivedAt}. */
  private Json message = Json.EMPTY;

  private long receivedAt;

  /** Whether {@link #obey} has yet to copy the last known mode into the gate's view. */
  private boolean isPending;

  /** Whether the client has found no quorum, so that the last known mode may apply. */
  private boolean isDue;

  /** Whether each node has answered without a quorum, or has failed. */
  private volatile boolean isFinal;

  LastKnownMode(GateState gate, ObjLongConsumer<Json> setView) {
    this.gate = gate;
    this.setView = setView;
  }

  /** Takes the newest view of the first cluster that answers. {@code from} is that cluster's id. */
  public void onViewWithoutQuorum(Json view, String from, long now) {
    if (!cluster.isEmpty() && !cluster.equals(from)) {
      return;
    }
    cluster = from;
    if (view.integer("revision", 0) > Math.max(message.integer("revision", 0), gate.revision)) {
      message = view;
      receivedAt = now;
      isPending = true;
      // The last known mode alters the gate's view, so the client needs the whole view again.
      if (view.has("mode") || gate.view.modeUntil != 0) {
        gate.tag = "";
      }
    }
  }

  boolean isFinal() {
    return isFinal;
  }

  void onNoQuorum() {
    isFinal = !cluster.isEmpty();
    isDue |= isFinal;
  }

  /** Notes that a call's wait for a view has run out, so that the last known mode applies. */
  void onWaitInVain() {
    isDue = true;
  }

  /** Returns whether calls need not wait for a view, because the mode decides. */
  boolean endsWaits(long now) {
    return isFinal && now < gate.view.modeUntil;
  }

  /** Returns whether an offline call should wait, because a node can still tell it a mode. */
  boolean isAwaited(long now) {
    return cluster.isEmpty() && gate.revision == 0 && gate.context.lacksQuorum(now);
  }

  /**
   * Copies the last known mode, or its end, into the gate's view if the client has found no quorum.
   */
  void obey(long now) {
    if (!isPending || !(isDue || gate.isOffline(now))) {
      return;
    }
    isPending = false;
    isDue = true;
    if (message.has("mode")
        && now < receivedAt + Clock.millis(message.object("mode"), "remaining_ms", NEVER)) {
      setView.accept(withModeOf(message), receivedAt);
    } else if (now < gate.view.modeUntil) {
      setView.accept(withModeOf(Json.of("admit", "all", "mode", Json.of("remaining_ms", 0))), now);
    }
  }

  /** A view with a quorum ends the last known mode, unless that has the higher revision. */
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

  /** Returns the gate's view with the admission of {@code other}. */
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

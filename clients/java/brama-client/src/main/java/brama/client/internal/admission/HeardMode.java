package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.List;
import java.util.function.ObjLongConsumer;

/**
 * Remembers an operator's order for a circuit while the cluster has lost its majority. Needs the
 * lock of the circuit's {@link Gate}, the object that admits or rejects its calls.
 *
 * <p>A <i>mode</i> is an operator's order to reject all calls of a circuit ({@code forced_open}),
 * or to admit all. A client normally learns it from a <i>view</i>, the message in which a node says
 * what to do with a circuit. A node has a <i>quorum</i> while it is part of a working majority of
 * the nodes. The client ignores the views of a node without a quorum, because they can be out of
 * date. But an old order is better than none, so the client remembers the mode of such a view: the
 * <i>heard mode</i>.
 *
 * <p>For example, an operator forces a circuit open for an hour, and then two of the three nodes
 * fail. A process that starts now gets no valid view, and would call the dependency. The third node
 * still tells it the mode, so the process rejects calls for the rest of the hour.
 *
 * <p>The client obeys a heard mode only after it has found no quorum. One of these is enough for
 * that:
 *
 * <ul>
 *   <li>Each node has answered without a quorum, or has failed.
 *   <li>A call has waited for a valid view, and its wait has run out.
 *   <li>The client is <i>offline</i>: it has had no working cluster for 3 s (by default).
 * </ul>
 *
 * <p>Nodes can disagree. Each view has a <i>revision</i>, a number that rises with each change in
 * the cluster, and the view with the highest revision wins. If that view has no mode, the client
 * takes the mode as lifted.
 *
 * <p>See "Modes without a quorum" in docs/internals/protocol.md.
 */
public final class HeardMode {
  private final GateState gate;
  private final ObjLongConsumer<Json> setView;

  /** The id of the cluster. It is empty until a node without a quorum has answered. */
  private String cluster = "";

  /** The newest view from a node without a quorum. It has arrived at {@link #heardAt}. */
  private Json message = Json.EMPTY;

  private long heardAt;

  /** Whether {@link #obey} has yet to copy the heard mode into the gate's view. */
  private boolean isPending;

  /** Whether the client has found no quorum, so that the heard mode may apply. */
  private boolean isDue;

  /** Whether each node has answered without a quorum, or has failed. */
  private volatile boolean isFinal;

  HeardMode(GateState gate, ObjLongConsumer<Json> setView) {
    this.gate = gate;
    this.setView = setView;
  }

  /**
   * Takes the view of a node without a quorum, if it is newer than all views so far.
   *
   * @param from the id of the node's cluster. Only views of the first such cluster count
   */
  public void hear(Json view, String from, long now) {
    if (!cluster.isEmpty() && !cluster.equals(from)) {
      return;
    }
    cluster = from;
    if (view.integer("revision", 0) > Math.max(message.integer("revision", 0), gate.revision)) {
      message = view;
      heardAt = now;
      isPending = true;
      // The client sends the tag of its view, so that a node can omit a view that has not changed.
      // The heard mode alters the gate's view, so the client needs the whole view again.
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

  /** Notes that a call's wait for a view has run out, so that the heard mode applies. */
  void onWaitInVain() {
    isDue = true;
  }

  /** Returns whether calls need not wait for a view, because the mode decides. */
  boolean endsWaits(long now) {
    return isFinal && now < gate.view.modeUntil;
  }

  /**
   * Returns whether a call should wait although the client is offline. That is so if no node has
   * told anything about this circuit yet, and a node without a quorum is there to tell its mode.
   */
  boolean isAwaited(long now) {
    return cluster.isEmpty() && gate.revision == 0 && gate.context.lacksQuorum(now);
  }

  /**
   * Copies the heard mode into the gate's view, if the client has found no quorum. If the heard
   * view has no mode, or its mode has run out, this ends the mode of the gate's view instead.
   */
  void obey(long now) {
    if (!isPending || !(isDue || gate.isOffline(now))) {
      return;
    }
    isPending = false;
    isDue = true;
    if (message.has("mode")
        && now < heardAt + Clock.millis(message.object("mode"), "remaining_ms", NEVER)) {
      setView.accept(withModeOf(message), heardAt);
    } else if (now < gate.view.modeUntil) {
      setView.accept(withModeOf(Json.of("admit", "all", "mode", Json.of("remaining_ms", 0))), now);
    }
  }

  /**
   * Notes that a view from a node with a quorum has arrived. The client then forgets the heard
   * mode. But if the heard view has the higher revision, its mode stays and is applied again.
   */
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

  /**
   * Returns a view that admits or rejects calls as {@code other} does. Its remaining fields, such
   * as the rules for counting failures, come from the gate's current view.
   */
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

package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;

import brama.client.internal.admission.Gate;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Json;
import brama.client.internal.transport.Connection;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Makes the requests of the protocol, and hands their answers to the gates. */
public final class Cluster {
  public static final String VERSION = "0.14.0";

  /** From this {@code spread_ms} on, "Fleets of thousands" in protocol.md applies. */
  private static final long CROWDED = 100 * MILLI;

  private static final String SYNC = "/v1/client/sync";

  private final ClientRuntime runtime;
  private final ReentrantLock lock = new ReentrantLock();
  private final AtomicReference<String> instance = new AtomicReference<>("");

  Cluster(ClientRuntime runtime) {
    this.runtime = runtime;
  }

  /** Returns the fields that each request has. */
  Json envelope(long timeout) {
    String id = instance.updateAndGet(known -> known.isEmpty() ? ThisProcess.randomId() : known);
    Json client =
        Json.of("instance", id, "service", runtime.settings.service, "host", ThisProcess.HOST);
    client
        .put("pid", ThisProcess.PID)
        .put("version", "java/" + VERSION)
        .put("dropped_outcomes", runtime.status.dropped.get());
    return Json.of("client", client, "cluster_id", runtime.gateContext.clusterId)
        .put("timeout_ms", Math.max(timeout / MILLI * 19 / 20, 1));
  }

  /** Makes one attempt to get the views of {@code gates}, and applies the answer. */
  public Json views(Connection connection, List<Gate> gates, boolean registers, long limit) {
    return sync(connection, gates, registers, request -> {}, limit);
  }

  /** Makes one attempt with the circuits of {@code gates}, and applies the answer. */
  Json sync(
      Connection connection,
      Collection<Gate> gates,
      boolean registers,
      Consumer<Json> fields,
      long limit) {
    long timeout = Math.min(limit, runtime.pace.attemptTimeout());
    Json request = envelope(timeout);
    var registered = new HashMap<Gate, Json>();
    Supplier<@Nullable Json> body =
        () -> {
          var circuits = new ArrayList<Json>();
          for (Gate gate : gates) {
            Json wanted = gate.get(() -> gate.registration.wanted(true, registers));
            Json register = wanted.object("register");
            if (register.is("follow")) {
              register.put("process_age_ms", ThisProcess.ageMillis());
            }
            registered.put(gate, register);
            circuits.add(wanted);
          }
          fields.accept(request.put("circuits", circuits));
          return request;
        };
    Json response = connection.requestAnywhere(SYNC, body, timeout);
    if (response.has("warning")) {
      runtime.log.warn("the cluster warns", response.text("warning", ""));
    }
    int results = response.list("results").size();
    int permits = response.list("permits").size();
    if (results != request.list("items").size() || permits != request.list("acquire").size()) {
      throw runtime.exceptions.cluster(
          connection.node.endpoint() + ": the answer lacks its results", Exceptions.UNKNOWN);
    } else if (response.is("has_quorum")) {
      apply(response, false);
      onNotes(response, registered);
    } else {
      hearModes(response);
      if (results + permits == 0) {
        throw connection.noQuorum();
      }
    }
    connection.failures = 0;
    return response;
  }

  /** Reads all views of a feed from one node, and returns whether that has a quorum. */
  boolean inquire(Connection connection, Feed feed) {
    Json response =
        connection.request(SYNC, () -> feed.request(false), runtime.pace.attemptTimeout());
    if (response.is("has_quorum")) {
      apply(response, false);
    } else {
      hearModes(response);
    }
    return response.is("has_quorum");
  }

  /** Takes the modes of a message without a quorum. */
  public void hearModes(Json response) {
    long now = runtime.stalls.now();
    String id = response.object("header").text("cluster_id", "");
    runtime.network.warmUp.onAnswer(response);
    lock.lock();
    try {
      if (!runtime.gateContext.clusterId.isEmpty() && !runtime.gateContext.clusterId.equals(id)) {
        return;
      }
      runtime.gateContext.noQuorumAt = now;
      for (Json view : response.objects("views")) {
        Gate gate = runtime.gates.get(view.name());
        if (gate != null && !view.has("error")) {
          gate.change(() -> gate.heard.hear(view, id, now));
        }
      }
    } finally {
      lock.unlock();
    }
    runtime.feeds.forEach(feed -> feed.search.wake());
  }

  /** Takes the views of a message with a quorum. */
  public void apply(Json response, boolean streamed) {
    long now = runtime.stalls.now();
    String id = response.object("header").text("cluster_id", "");
    Json pace = response.object("pace");
    runtime.network.warmUp.onAnswer(response);
    lock.lock();
    try {
      boolean replaced =
          !runtime.gateContext.clusterId.isEmpty() && !runtime.gateContext.clusterId.equals(id);
      runtime.gateContext.clusterId = id;
      if (replaced) {
        runtime.log.write(
            Level.WARNING, "the cluster was replaced by " + id + "; circuits are registered again");
        runtime.changeAll(Gate::onNewCluster);
      }
      if (runtime.pace.maxShare != pace.number("max_share", 1)) {
        runtime.pace.maxShare = pace.number("max_share", 1);
        runtime.gates.values().forEach(Gate::refresh);
      }
      if (streamed || !runtime.settings.stream) {
        long spread = Clock.millis(pace, "spread_ms", 0);
        runtime.pace.report = Clock.millis(pace, "report_ms", 0);
        runtime.pace.extraTime = spread >= CROWDED ? 2 * spread : 0;
      }
      for (Json view : response.objects("views")) {
        if (view.has("error")) {
          runtime.status.refused(
              "the cluster refuses " + view.name(), view.object("error").text("message", ""));
        }
        Gate gate = runtime.gates.get(view.name());
        if (gate != null) {
          gate.change(() -> gate.onView(view, streamed, now));
        }
      }
    } finally {
      lock.unlock();
    }
  }

  private void onNotes(Json response, Map<Gate, Json> registered) {
    for (Json note : response.objects("policy_notes")) {
      Gate gate = runtime.gates.get(note.name());
      if (gate != null) {
        note(gate, note.text("kind", ""), note.text("text", ""));
      }
    }
    registered.forEach(
        (gate, register) -> {
          if (register.is("follow")) {
            gate.change(() -> gate.registration.onFollowed(register.object("policy")));
          }
        });
  }

  private void note(Gate gate, String kind, String text) {
    if (gate.get(() -> gate.registration.takeNote(kind))) {
      runtime.status.lastError = kind.equals("refused") ? text : runtime.status.lastError;
      runtime.log.write(kind.equals("newer_process") ? Level.INFO : Level.WARNING, text);
    }
  }
}

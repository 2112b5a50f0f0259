package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.Registration;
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
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Makes the requests of the protocol, and hands their answers to the gates. */
public final class Cluster {
  public static final String VERSION = "0.15.0";

  /** From this {@code spread_ms} on, "Fleets of thousands" in protocol.md applies. */
  private static final long BUSY_SPREAD = 100 * MILLI;

  private static final String SYNC = "/v1/client/sync";

  private final SessionContext context;
  private final Gates allGates;
  private final Runnable onNoQuorum;
  private final AtomicReference<String> instance = new AtomicReference<>("");

  Cluster(SessionContext context, Gates allGates, Runnable onNoQuorum) {
    this.context = context;
    this.allGates = allGates;
    this.onNoQuorum = onNoQuorum;
  }

  /** Returns the fields that each request has. */
  Json envelope(long timeout) {
    String id = instance.updateAndGet(known -> known.isEmpty() ? ThisProcess.randomId() : known);
    Json client =
        Json.of("instance", id, "service", context.settings.service, "host", ThisProcess.HOST);
    client
        .put("pid", ThisProcess.PID)
        .put("version", "java/" + VERSION)
        .put("dropped_outcomes", context.status.dropped.get());
    return Json.of("client", client, "cluster_id", context.clusterId)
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
    long timeout = Math.min(limit, context.pace.attemptTimeout());
    Json request = envelope(timeout);
    var registered = new HashMap<Gate, Json>();
    Supplier<@Nullable Json> body =
        () -> {
          var circuits = new ArrayList<Json>();
          for (Gate gate : gates) {
            Json wanted = gate.get(() -> gate.registration.wanted(true, registers));
            Json register = wanted.object("register");
            if (Registration.asksToFollow(register)) {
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
      context.log.warn("the cluster warns", response.text("warning", ""));
    }
    int results = response.list("results").size();
    int permits = response.list("permits").size();
    if (results != request.list("items").size() || permits != request.list("acquire").size()) {
      throw context.exceptions.cluster(
          connection.node.endpoint() + ": the response lacks its results", Exceptions.UNKNOWN);
    } else if (response.is("has_quorum")) {
      apply(response, false);
      onNotes(response, registered);
    } else {
      applyModesWithoutQuorum(response);
      if (results + permits == 0) {
        throw connection.noQuorum();
      }
    }
    connection.failures = 0;
    return response;
  }

  /** Reads views from one node, and returns whether that has a quorum. */
  boolean inquire(Connection connection, Supplier<@Nullable Json> request) {
    Json response = connection.request(SYNC, request, context.pace.attemptTimeout());
    if (response.is("has_quorum")) {
      apply(response, false);
    } else {
      applyModesWithoutQuorum(response);
    }
    return response.is("has_quorum");
  }

  /** Takes the modes of a message without a quorum. */
  public void applyModesWithoutQuorum(Json response) {
    long now = context.stalls.now();
    String id = response.object("header").text("cluster_id", "");
    context.network.warmUp.onAnswer(response);
    synchronized (this) {
      if (!context.clusterId.isEmpty() && !context.clusterId.equals(id)) {
        return;
      }
      context.noQuorumAt = now;
      for (Json view : response.objects("views")) {
        Gate gate = allGates.get(view.name());
        if (gate != null && !view.has("error")) {
          gate.change(() -> gate.lastKnownMode.onViewWithoutQuorum(view, id, now));
        }
      }
    }
    onNoQuorum.run();
  }

  /** Takes the views of a message with a quorum. */
  public void apply(Json response, boolean streamed) {
    long now = context.stalls.now();
    String id = response.object("header").text("cluster_id", "");
    Json pace = response.object("pace");
    context.network.warmUp.onAnswer(response);
    synchronized (this) {
      boolean replaced = !context.clusterId.isEmpty() && !context.clusterId.equals(id);
      context.clusterId = id;
      if (replaced) {
        context.log.write(
            Level.WARNING, "the cluster was replaced by " + id + "; circuits are registered again");
        allGates.changeAll(Gate::onNewCluster);
      }
      if (context.pace.maxShare != pace.number("max_share", 1)) {
        context.pace.maxShare = pace.number("max_share", 1);
        allGates.values().forEach(Gate::refresh);
      }
      if (streamed || !context.settings.stream) {
        long spread = Clock.millis(pace, "spread_ms", 0);
        context.pace.report = Clock.millis(pace, "report_ms", 0);
        context.pace.extraTime = spread >= BUSY_SPREAD ? 2 * spread : 0;
      }
      for (Json view : response.objects("views")) {
        if (view.has("error")) {
          context.status.refused(
              "the cluster refuses " + view.name(), view.object("error").text("message", ""));
        }
        Gate gate = allGates.get(view.name());
        if (gate != null) {
          gate.change(() -> gate.onView(view, streamed, now));
        }
      }
    }
  }

  private void onNotes(Json response, Map<Gate, Json> registered) {
    for (Json note : response.objects("policy_notes")) {
      Gate gate = allGates.get(note.name());
      if (gate != null) {
        boolean asked = Registration.asksToFollow(registered.getOrDefault(gate, Json.EMPTY));
        note(gate, note.text("kind", ""), note.text("text", ""), asked);
      }
    }
    registered.forEach(
        (gate, register) -> {
          if (Registration.asksToFollow(register)) {
            gate.change(() -> gate.registration.onFollowed(register.object("policy")));
          }
        });
  }

  private void note(Gate gate, String kind, String text, boolean askedToFollow) {
    if (gate.get(() -> gate.registration.takeNote(kind, askedToFollow))) {
      context.status.lastError = kind.equals("refused") ? text : context.status.lastError;
      context.log.write(kind.equals("newer_process") ? Level.INFO : Level.WARNING, text);
    }
  }
}

package brama.client.internal.session;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;

import brama.client.ClusterException;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.view.Origin;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Json;
import brama.client.internal.base.Signal;
import brama.client.internal.transport.Connection;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;

/**
 * Requests probe permits and registers circuits. Calls wait for both, so they have their own thread
 * and connection, and never queue behind a report. See "Probes" and "Register" in protocol.md.
 */
public final class Requester {
  private static final int PER_REQUEST = 16;
  private static final long MIN_PAUSE = 20 * MILLI;

  private final SessionContext context;
  private final Cluster cluster;
  private final Connection connection;
  private final Set<Gate> registrations = ConcurrentHashMap.newKeySet();
  private final Set<Gate> permits = ConcurrentHashMap.newKeySet();
  private final Signal work = new Signal();

  Requester(SessionContext context, Cluster cluster) {
    this.context = context;
    this.cluster = cluster;
    connection = new Connection(context.network, context.network.nodes.home);
  }

  public void register(Gate gate) {
    registrations.add(gate);
    work.raise();
  }

  void acquire(Gate gate) {
    permits.add(gate);
    work.raise();
  }

  void forget(Gate gate) {
    registrations.remove(gate);
  }

  void wake() {
    work.raise();
  }

  void step() {
    if (permits.isEmpty() && registrations.isEmpty()) {
      work.await(NEVER);
    }
    if (!permits.isEmpty()) {
      askForPermits(permits.stream().limit(PER_REQUEST).toList());
    }
    if (!registrations.isEmpty()) {
      askForViews(registrations.stream().limit(PER_REQUEST).toList());
    }
  }

  private void askForViews(List<Gate> gates) {
    // A declaration during the request then causes another one.
    gates.forEach(registrations::remove);
    try {
      cluster.views(connection, gates, true, NEVER);
    } catch (ClusterException error) {
      if (error.isTemporary()) {
        registrations.addAll(gates);
        connection.failOver(error, NEVER);
        return;
      }
      context.status.refused("cannot register circuits", String.valueOf(error.getMessage()));
    }
    for (Gate gate : gates) {
      gate.change(
          () -> {
            if (gate.view.isMissing() && !registrations.contains(gate)) {
              gate.registration.onRefused(Clock.read());
            }
          });
    }
  }

  private void askForPermits(List<Gate> gates) {
    List<Json> asked =
        gates.stream()
            .map(gate -> Json.of("name", Json.of(gate.name), "permit_id", ThisProcess.randomId()))
            .toList();
    Consumer<Json> fields = request -> request.put("acquire", asked);
    long askedAt = Clock.read();
    long deadline = askedAt + context.settings.acquireTimeout;
    List<Json> answers = List.of();
    boolean unsure = false;
    while (answers.isEmpty() && !context.status.closed && Clock.read() < deadline) {
      try {
        Json response = cluster.sync(connection, gates, true, fields, deadline - Clock.read());
        answers = response.objects("permits");
      } catch (ClusterException error) {
        unsure |= error.maybeApplied();
        connection.failOver(error, deadline);
      }
    }
    if (context.pace.extraTime > 0) {
      // A busy node can need longer than this short wait, so that is no reason to leave it.
      connection.failures = 0;
    }
    for (int i = 0; i < gates.size(); i++) {
      Json result = answers.isEmpty() ? Json.EMPTY : answers.get(i);
      answer(gates.get(i), asked.get(i).text("permit_id", ""), result, unsure, askedAt);
    }
  }

  private void answer(Gate gate, String id, Json result, boolean unsure, long askedAt) {
    long now = context.stalls.now();
    Json answer = result.object("answer");
    long generation = answer.integer("generation", 0);
    gate.change(
        () -> {
          permits.remove(gate);
          if (answer.is("admitted")) {
            gate.permits.onAnswer(
                new Origin(generation, context.clusterId), answer.text("permit_id", ""), 0, now);
            return;
          }
          if (!result.has("answer")) {
            if (unsure || Exceptions.UNKNOWN.equals(result.object("error").text("reason"))) {
              gate.buffer.returnPermit(Origin.NO_VIEW, id);
            }
            gate.permits.onNoAnswer(askedAt, MIN_PAUSE, now);
            return;
          }
          long pause = generation == gate.view.generation ? Clock.millis(result, "pause_ms", 0) : 0;
          gate.permits.onAnswer(null, "", now + Math.max(pause, MIN_PAUSE), now);
        });
  }
}

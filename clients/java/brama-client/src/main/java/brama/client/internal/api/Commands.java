package brama.client.internal.api;

import static brama.client.internal.base.Clock.MILLI;
import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.Objects.requireNonNullElse;

import brama.client.ClusterException;
import brama.client.Mode;
import brama.client.Snapshot;
import brama.client.State;
import brama.client.Status;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.items.Tally;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Exceptions;
import brama.client.internal.base.Json;
import brama.client.internal.base.Stalls;
import brama.client.internal.session.ClientRuntime;
import brama.client.internal.transport.Connection;
import java.net.URLEncoder;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.RejectedExecutionException;
import java.util.function.Function;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * Sends the application's explicit requests, such as opening a circuit or reading its status. They
 * go in order over one connection, however many threads make them. A client without a cluster
 * answers them from its local state.
 */
final class Commands {
  private final ClientRuntime runtime;
  private final Connection connection;

  Commands(ClientRuntime runtime) {
    this.runtime = runtime;
    connection = new Connection(runtime.network, runtime.network.nodes.home);
  }

  CompletableFuture<Snapshot> register(Gate gate) {
    return runtime.status.isAlone()
        ? CompletableFuture.completedFuture(snapshot(gate))
        : submit(() -> snapshot(gate), deadline -> register(gate, deadline));
  }

  private Snapshot register(Gate gate, long deadline) {
    Json response = Json.EMPTY;
    try {
      response =
          attempt(
              deadline,
              true,
              false,
              left -> {
                gate.change(gate.registration::insist);
                return runtime.cluster.views(connection, List.of(gate), true, left);
              });
    } catch (ClusterException error) {
      if (!error.isTemporary() || error.status() == 401) {
        throw error;
      }
      runtime.requester.register(gate);
    }
    for (Json view : response.objects("views")) {
      Json error = view.object("error");
      if (view.has("error")) {
        throw refusal(gate, error.text("message", ""), error.text("reason", ""));
      }
    }
    for (Json note : response.objects("policy_notes")) {
      if ("refused".equals(note.text("kind"))) {
        throw refusal(gate, note.text("text", ""), "INVALID_ARGUMENT");
      }
    }
    return snapshot(gate);
  }

  CompletableFuture<Status> status(Gate gate) {
    return runtime.status.standalone
        ? CompletableFuture.completedFuture(gate.get(() -> ownStatus(gate)))
        : submit(null, deadline -> statusOf(send(gate, "", null, deadline)));
  }

  private static Status ownStatus(Gate gate) {
    Snapshot own = gate.snapshot(Clock.read());
    Tally sum = gate.buffer.outcomes.sumOfOld();
    String condition = conditionOf(own);
    boolean fails = condition.equals("healthy") && own.failureCount() > 0;
    return new Status(
        own.state(),
        own.failureCount(),
        sum.successes,
        sum.failures,
        sum.rejected,
        Map.of("condition", fails ? "failing" : condition, "replicated_condition", condition));
  }

  /** Returns the condition of a standalone circuit, without regard to its recent failures. */
  static String conditionOf(Snapshot own) {
    return own.mode() != Mode.NORMAL ? "forced" : own.state() == State.CLOSED ? "healthy" : "down";
  }

  private static Status statusOf(Json answer) {
    Json circuit = answer.has("circuit") ? answer.object("circuit") : answer;
    Json totals = circuit.object("totals");
    return new Status(
        circuit.choice("state", State.CLOSED),
        circuit.integer("failure_count", 0),
        totals.integer("successes", 0),
        totals.integer("failures", 0),
        totals.integer("rejected", 0),
        Collections.unmodifiableMap(circuit.map()));
  }

  /** Sends {@code open}, {@code close}, {@code reset} or {@code mode}. */
  CompletableFuture<Snapshot> change(Gate gate, String command, Json body) {
    if (runtime.status.standalone) {
      gate.change(() -> changeLocally(gate, command, body, Clock.read()));
      return CompletableFuture.completedFuture(snapshot(gate));
    }
    return submit(null, deadline -> change(gate, command, body, deadline));
  }

  private Snapshot change(Gate gate, String command, Json body, long deadline) {
    send(gate, "/" + command, body, deadline);
    try {
      attempt(deadline, true, false, views(gate, false));
    } catch (ClusterException error) {
      runtime.network.explain(error); // The command has worked, and the stream brings its view.
    }
    runtime.threads.awaitListeners(deadline);
    return snapshot(gate);
  }

  private Function<Long, Json> views(Gate gate, boolean registers) {
    return left -> runtime.cluster.views(connection, List.of(gate), registers, left);
  }

  private static void changeLocally(Gate gate, String command, Json body, long now) {
    Mode mode = body.choice("mode", Mode.NORMAL);
    if (command.equals("mode")) {
      boolean rejects = mode == Mode.FORCED_OPEN;
      Object time = body.map().get("duration_ms");
      Json view = Json.of("admit", rejects ? "none" : "all", "retry_after_ms", time);
      view.put("state", rejects ? "open" : "closed").put("reason", body.text("reason"));
      view.put("mode", Json.of("mode", body.text("mode"), "remaining_ms", time));
      gate.setView(mode == Mode.NORMAL ? Json.EMPTY : view, now);
    } else if (gate.breaker != null && command.equals("open")) {
      gate.breaker.open(
          body.text("reason"),
          now + Clock.millis(body.object("expiry"), "ms", gate.view.offline.open()));
    } else if (gate.breaker != null) {
      gate.breaker.close();
      gate.endHold();
    }
  }

  /** Before the request, the cluster gets the circuit and the outcomes so far. */
  private Json send(Gate gate, String command, @Nullable Json body, long deadline) {
    runtime.reporter.flush(deadline, false);
    if (gate.view.isMissing()) {
      attempt(deadline, true, true, views(gate, true));
    }
    String scope = gate.name.scope().isEmpty() ? "" : "?scope=" + encode(gate.name.scope());
    String path = "/v1/circuits/" + encode(gate.name.identifier()) + command + scope;
    return attempt(
        deadline,
        body == null,
        true,
        left -> {
          connection.use(
              connection.failures == 0 ? runtime.network.nodes.preferred : connection.node);
          long timeout = body == null ? Math.min(left, runtime.pace.attemptTimeout()) : left;
          Json answer = connection.request(path, () -> body, timeout);
          connection.failures = 0;
          return answer;
        });
  }

  static String encode(String text) {
    return URLEncoder.encode(text, UTF_8).replace("+", "%20");
  }

  /** Tries one node after the other. Unless {@code untilDeadline}, it ends when all refuse. */
  private Json attempt(
      long deadline, boolean repeatable, boolean untilDeadline, Function<Long, Json> request) {
    long began = Clock.read();
    for (int refusals = 0; ; ) {
      try {
        return request.apply(Math.max(deadline - Clock.read(), 10 * MILLI));
      } catch (ClusterException error) {
        // After the first refusal of the token, its file is read again.
        refusals += error.status() == 401 ? 1 : 0;
        if (!error.isTemporary() || refusals > 1 || (error.maybeApplied() && !repeatable)) {
          throw error;
        }
        connection.failOver(error, deadline);
        if (Clock.read() >= deadline
            || runtime.status.closed
            || (!untilDeadline && runtime.network.nodes.allFailedSince(began))) {
          throw error;
        }
      }
    }
  }

  /** Queues a request. If the time passes without an answer, {@code fallback} has the result. */
  private <T> CompletableFuture<T> submit(
      @Nullable Supplier<T> fallback, Function<Long, T> request) {
    var result = new CompletableFuture<T>();
    long timeout = runtime.settings.timeout;
    long deadline = Clock.read() + timeout;
    Executor callers = runtime.threads.callers;
    Runnable expire =
        () -> {
          if (fallback != null) {
            result.complete(fallback.get());
          } else {
            String text = requireNonNullElse(runtime.status.lastError, "no answer in time");
            result.completeExceptionally(runtime.exceptions.cluster(text, Exceptions.UNKNOWN));
          }
        };
    // Nothing can end the lookup of a name, so the timer keeps the limit then.
    Runnable cancel = runtime.threads.after(timeout + Stalls.TICK, () -> callers.execute(expire));
    Stages.whenDone(result, (value, error) -> cancel.run());
    try {
      runtime.threads.commands.execute(
          () -> {
            try {
              if (!result.isDone() && Clock.read() < deadline) {
                T value = request.apply(deadline);
                callers.execute(() -> result.complete(value));
              }
            } catch (RuntimeException error) {
              callers.execute(() -> result.completeExceptionally(error));
            }
          });
    } catch (RejectedExecutionException full) {
      result.completeExceptionally(
          runtime.exceptions.cluster(
              "too many requests wait in this client", "OVERLOADED", 0, full));
    }
    return result;
  }

  private static Snapshot snapshot(Gate gate) {
    return gate.get(() -> gate.snapshot(Clock.read()));
  }

  private ClusterException refusal(Gate gate, String message, String reason) {
    return runtime.exceptions.cluster(
        "the cluster refuses " + gate.name + ": " + message, reason, 400, null);
  }
}

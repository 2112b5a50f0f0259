package brama.client.internal.api;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static java.util.Objects.requireNonNull;

import brama.client.CircuitName;
import brama.client.ClusterException;
import brama.client.Event;
import brama.client.EventFilter;
import brama.client.Snapshot;
import brama.client.Subscription;
import brama.client.internal.admission.context.GateContext;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.base.Signal;
import brama.client.internal.session.ClientRuntime;
import brama.client.internal.transport.Connection;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.Set;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/** Delivers the events of the cluster to a listener, and resumes on any node. */
final class EventStream implements Subscription, GateContext.Subscriber {
  private static final long SILENCE = 7 * SECOND;

  /** Proxies limit the line of a request. With more names, the client filters the events. */
  private static final int MAX_NAMES_LENGTH = 4000;

  private final ClientRuntime runtime;
  private final EventFilter filter;
  private final Consumer<Event> listener;
  private final Connection connection;
  private final Signal answered = new Signal();
  private volatile boolean started;
  private volatile @Nullable ClusterException refusal;
  private @Nullable String from;

  EventStream(ClientRuntime runtime, EventFilter filter, Consumer<Event> listener) {
    this.runtime = runtime;
    this.filter = filter;
    this.listener = requireNonNull(listener);
    connection = new Connection(runtime.network, runtime.network.nodes.preferred);
    from = filter.after() == null ? null : "after:" + filter.after();
  }

  Subscription start() {
    runtime.gateContext.subscriptions.add(this);
    if (!runtime.status.isAlone()) {
      runtime.threads.start("subscription", this::run);
      answered.await(Clock.read() + runtime.settings.timeout);
      ClusterException error = refusal;
      if (error != null) {
        throw error;
      } else if (!started) {
        runtime.log.write(Level.WARNING, "the subscription begins when the cluster answers");
      }
    }
    return this;
  }

  @Override
  public void close() {
    runtime.gateContext.subscriptions.remove(this);
    connection.close();
  }

  @Override
  public void offer(CircuitName name, Snapshot before, Snapshot after) {
    String type =
        switch (after.state()) {
          case OPEN -> "circuit_opened";
          case HALF_OPEN -> "circuit_half_opened";
          case CLOSED -> "circuit_closed";
        };
    String condition = Commands.conditionOf(after);
    boolean changes = !condition.equals(Commands.conditionOf(before));
    if (chooses(filter.scopes(), name.scope())
        && (chooses(filter.types(), type)
            || filter.types().contains("state_change")
            || (changes && filter.types().contains("condition_change")))) {
      Json event = Json.of("type", type, "name", Json.of(name), "reason", after.reason());
      event
          .put("previous_state", Json.nameOf(before.state()))
          .put("new_state", Json.nameOf(after.state()))
          .put("condition", changes ? condition : null);
      runtime.threads.tell(() -> deliver(event, ""));
    }
  }

  private void run() {
    while (!connection.isClosed()) {
      Thread.interrupted(); // A listener can have set the flag, which would end each pause.
      connection.silence = SILENCE;
      ClusterException error = connection.stream(path(), () -> null, this::read);
      if (Set.of("EVENTS_COMPACTED", "CURSOR_FOREIGN").contains(error.reason())) {
        from = "oldest";
        deliver(Json.of("type", "gap", "reason", error.getMessage()), "");
      } else if (error.isTemporary()) {
        connection.failOver(error, NEVER);
      } else {
        runtime.status.refused("a subscription has ended", String.valueOf(error.getMessage()));
        refusal = error;
        close();
      }
    }
    answered.raise();
  }

  private String path() {
    var query = new ArrayList<String>();
    String names = Commands.encode(Json.write(filter.circuits().stream().map(Json::of).toList()));
    if (!filter.circuits().isEmpty() && names.length() <= MAX_NAMES_LENGTH) {
      query.add("names=" + names);
    }
    filter.scopes().forEach(scope -> query.add("scopes=" + Commands.encode(scope)));
    filter.types().forEach(type -> query.add("events=" + Commands.encode(type)));
    if (from != null) {
      query.add("from=" + Commands.encode(from));
    }
    return "/v1/events?" + String.join("&", query);
  }

  private void read(String cursor, Json message) {
    if (!message.has("event")
        && !message.is("has_quorum")
        && !message.object("progress").is("has_quorum")) {
      throw connection.noQuorum();
    }
    from = "after:" + cursor;
    started = true;
    answered.raise();
    connection.failures = 0;
    if (message.has("event")) {
      deliver(message.object("event"), cursor);
    }
  }

  private void deliver(Json data, String cursor) {
    var event =
        new Event(data.text("type", ""), data.has("name") ? data.name() : null, cursor, data.map());
    if ((event.circuit() == null || chooses(filter.circuits(), event.circuit()))
        && runtime.gateContext.subscriptions.contains(this)) {
      runtime.log.run("the listener of a subscription", () -> listener.accept(event));
    }
  }

  private static <T> boolean chooses(Set<T> chosen, T value) {
    return chosen.isEmpty() || chosen.contains(value);
  }
}

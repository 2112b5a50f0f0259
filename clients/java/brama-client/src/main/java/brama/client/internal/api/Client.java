package brama.client.internal.api;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.CircuitBuilder;
import brama.client.Event;
import brama.client.EventFilter;
import brama.client.Health;
import brama.client.Subscription;
import brama.client.internal.admission.Gate;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.base.Checks;
import brama.client.internal.base.Clock;
import brama.client.internal.outcome.Classifier;
import brama.client.internal.outcome.Unseen;
import brama.client.internal.session.ClientRuntime;
import brama.client.internal.session.Gates;
import java.time.Duration;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/**
 * Implements the public client. It creates the {@code Circuit} objects, and delegates everything
 * else to its runtime.
 */
public final class Client implements BramaClient {
  /** Makes the builder of a circuit, whose constructor is no API. */
  public interface Builders {
    CircuitBuilder circuit(String name, Function<CircuitOptions, Circuit> factory);
  }

  public final ClientRuntime runtime;

  private final Commands commands;
  private final Builders builders;
  private final Unseen unseen;

  public Client(ClientRuntime runtime, Builders builders) {
    this.runtime = runtime;
    this.builders = builders;
    commands = new Commands(runtime);
    unseen = new Unseen(runtime.log, runtime.settings.warnUnseen);
  }

  public Client start() {
    runtime.start();
    return this;
  }

  @Override
  public CircuitBuilder circuitBuilder(String name) {
    return builders.circuit(name, this::guard);
  }

  private Circuit guard(CircuitOptions options) {
    Gates.Use use = runtime.gates.use(options.name());
    Gate gate = use.gate();
    if (!gate.declared || !options.declaration().isEmpty()) {
      gate.change(() -> gate.registration.declare(options.declaration(), Clock.read()));
    }
    return guardOf(gate, new Handle(classifier(options.rules()), use), options.timeout());
  }

  public Guard guardOf(Gate gate, Handle handle, @Nullable Duration timeout) {
    long limit = timeout == null ? Clock.NEVER : Checks.nanos(timeout);
    return new Guard(runtime, commands, gate, handle, limit, Clock.NEVER);
  }

  public Classifier classifier(Classifier.Rules rules) {
    return new Classifier(rules, runtime.settings, runtime.log, unseen);
  }

  @Override
  public Subscription subscribe(EventFilter filter, Consumer<Event> listener) {
    return new EventStream(runtime, filter, listener).start();
  }

  @Override
  public Health health() {
    return new Health(
        runtime.isConnected(), runtime.status.dropped.get(), runtime.status.lastError);
  }

  @Override
  public boolean flush() {
    return runtime.flush(runtime.settings.timeout, true);
  }

  @Override
  public boolean flush(Duration timeout) {
    return runtime.flush(Checks.nanos(timeout), true);
  }

  @Override
  public void close() {
    runtime.close(runtime.settings.timeout);
  }

  @Override
  public boolean close(Duration timeout) {
    return runtime.close(Checks.nanos(timeout));
  }
}

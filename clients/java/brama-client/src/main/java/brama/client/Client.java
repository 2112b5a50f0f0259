package brama.client;

import java.time.Duration;
import java.util.function.Consumer;
import java.util.function.Function;

/** Makes the handles of a client's circuits, and passes all else to its runtime. */
final class Client implements BramaClient {
  /** Makes the builder of a circuit, whose constructor is no API. */
  interface Builders {
    CircuitBuilder circuit(String name, Function<CircuitOptions, Circuit> factory);
  }

  final ClientRuntime runtime;
  final Commands commands;

  private final Builders builders;
  private final Unseen unseen;

  Client(ClientRuntime runtime, Builders builders) {
    this.runtime = runtime;
    this.builders = builders;
    commands = new Commands(runtime);
    unseen = new Unseen(runtime.log, runtime.settings.warnUnseen);
  }

  Client start() {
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
    return new Guard(this, gate, new Handle(classifier(options.rules()), use), options.timeout());
  }

  Classifier classifier(Classifier.Rules rules) {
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

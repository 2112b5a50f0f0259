package brama.client;

import static java.util.Objects.requireNonNull;

import brama.client.internal.admission.Registration;
import brama.client.internal.api.CircuitOptions;
import brama.client.internal.base.Checks;
import brama.client.internal.outcome.Classifier;
import java.time.Duration;
import java.util.Map;
import java.util.function.Function;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/** The options of a circuit. See {@link BramaClient#circuitBuilder}. */
public final class CircuitBuilder extends FailureOptions<CircuitBuilder> {
  private final Function<CircuitOptions, Circuit> factory;
  CircuitName name;
  private @Nullable Policy policy;
  private @Nullable Boolean followDeployment;
  private Map<String, String> metadata = Map.of();
  private @Nullable Duration timeout;
  private @Nullable Duration streamTimeout;
  private @Nullable Predicate<Throwable> ignore;
  private @Nullable Predicate<Throwable> accept;
  private @Nullable Function<Object, @Nullable Failure> judgeResult;

  CircuitBuilder(String identifier, Function<CircuitOptions, Circuit> factory) {
    this.name = new CircuitName("", requireNonNull(identifier));
    this.factory = factory;
  }

  @Override
  CircuitBuilder self() {
    return this;
  }

  /** Sets the scope, which separates equal names. */
  public CircuitBuilder scope(String scope) {
    name = new CircuitName(requireNonNull(scope), name.identifier());
    return this;
  }

  /** Declares the policy. It replaces an earlier declaration in this client. */
  public CircuitBuilder policy(Policy policy) {
    this.policy = policy;
    return this;
  }

  /** Overrides {@link ClientBuilder#followDeployment} for this circuit. */
  public CircuitBuilder followDeployment(boolean on) {
    followDeployment = on;
    return this;
  }

  /** Sets the labels with which a missing circuit is registered. */
  public CircuitBuilder metadata(Map<String, String> metadata) {
    this.metadata = Map.copyOf(metadata);
    return this;
  }

  /**
   * Sets a deadline for {@code call} and {@code callAsync}, from the admission on. Then the call
   * counts as a timeout, and its thread is interrupted or its future cancelled. It also shortens
   * the waits of all admissions. A {@code stream} has this deadline only for its first item. Off by
   * default.
   */
  public CircuitBuilder timeout(Duration timeout) {
    this.timeout = Checks.positive("timeout", timeout);
    return this;
  }

  /**
   * Sets the longest wait for the first or the next item of a {@link Circuit#stream stream} or an
   * HTTP body. The reader then gets a {@link CallTimeoutException}. The time that the reader spends
   * between items does not count. Off by default.
   */
  public CircuitBuilder streamTimeout(Duration timeout) {
    streamTimeout = Checks.positive("streamTimeout", timeout);
    return this;
  }

  /** Chooses the errors that say nothing about the dependency. */
  public CircuitBuilder ignore(Predicate<Throwable> ignore) {
    this.ignore = ignore;
    return this;
  }

  /** Chooses the errors that count as successes, such as "not found". */
  public CircuitBuilder accept(Predicate<Throwable> accept) {
    this.accept = accept;
    return this;
  }

  /**
   * Returns the failure that a result stands for, or null for a success. It replaces the client's
   * rules for HTTP responses and queries. A null result succeeds.
   */
  public CircuitBuilder judgeResult(Function<Object, @Nullable Failure> judge) {
    judgeResult = judge;
    return this;
  }

  /**
   * Returns the circuit, which the client registers and watches from now on. Never blocks.
   *
   * @throws IllegalArgumentException if the name is invalid
   */
  public Circuit build() {
    var declaration =
        new Registration.Declaration(
            policy == null ? null : policy.json(), followDeployment, metadata);
    Circuit circuit = factory.apply(new CircuitOptions(name, declaration, rules(), timeout));
    return streamTimeout == null ? circuit : circuit.withStreamTimeout(streamTimeout);
  }

  Classifier.Rules rules() {
    return new Classifier.Rules(ignore, accept, judgeResult, failureRules());
  }
}

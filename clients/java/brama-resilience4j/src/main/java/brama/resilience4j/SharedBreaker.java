package brama.resilience4j;

import static io.github.resilience4j.circuitbreaker.CallNotPermittedException.createCallNotPermittedException;
import static java.util.Objects.requireNonNull;

import brama.client.BramaClient;
import brama.client.Call;
import brama.client.Circuit;
import brama.client.Mode;
import brama.client.Subscription;
import brama.client.internal.api.Guard;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnCallNotPermittedEvent;
import io.github.resilience4j.core.functions.CheckedSupplier;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.LongSupplier;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/** Resilience4j's interface on a circuit of the cluster. */
final class SharedBreaker implements CircuitBreaker {
  /** A decision that waits for the next request of its thread to its breaker. */
  private record Prepared(SharedBreaker breaker, Decision decision) {}

  private static final ThreadLocal<Prepared> PREPARED = new ThreadLocal<>();

  /** Whether the configuration has the rules of the circuit. */
  final boolean ownRules;

  private final String name;
  private final CircuitBreakerConfig config;
  private final Map<String, String> tags;
  private final Clock clock;
  private final Events events = new Events();
  private final Circuit circuit;
  private final Probes probes;
  private final Tracker tracker;
  private final Gate gate;
  private final Outcomes outcomes;
  private final Commands commands;
  private final Subscription changes;
  private final Subscription pauseChanges;

  /**
   * Makes a breaker that follows {@code circuit}.
   *
   * @param ownRules whether {@code config} has the rules of the circuit, also offline
   * @param showsPauses whether the breaker shows its pauses as OPEN
   * @param sharesTransition says by the name whether a transition of this moment goes to the fleet
   * @param nanoTime the clock of probes and holds
   */
  SharedBreaker(
      CircuitBreakerConfig config,
      Map<String, String> tags,
      BramaClient client,
      Circuit circuit,
      boolean ownRules,
      boolean showsPauses,
      Predicate<String> sharesTransition,
      LongSupplier nanoTime) {
    this.name = circuit.name().identifier();
    this.config = config;
    this.tags = tags;
    this.ownRules = ownRules;
    clock = Configs.clock(config);
    this.circuit = circuit;
    Duration wait = Configs.firstWait(config);
    probes = new Probes(config, wait, nanoTime);
    Guard pauses = showsPauses && circuit instanceof Guard guard ? guard : null;
    tracker = new Tracker(config, client, circuit, pauses, ownRules, events, probes, nanoTime);
    gate = new Gate(circuit, tracker, probes);
    outcomes = new Outcomes(config, circuit, tracker, events, probes, ownRules ? wait : null);
    commands = new Commands(circuit, tracker, events, sharesTransition);
    changes = circuit.onChange((before, now) -> tracker.refresh());
    pauseChanges = pauses == null ? () -> {} : pauses.onStageChange(tracker::refresh);
  }

  void detach() {
    changes.close();
    pauseChanges.close();
    circuit.release();
  }

  void abandon(Decision decision) {
    gate.abandon(decision);
  }

  CompletableFuture<Decision> decideAsync() {
    return gate.decideAsync();
  }

  /** Runs {@code work}, whose first request for a permission gets {@code decision}. */
  void withDecision(Decision decision, Runnable work) {
    var prepared = new Prepared(this, decision);
    Prepared outer = PREPARED.get();
    PREPARED.set(prepared);
    try {
      decision.run(
          () -> {
            work.run();
            return true;
          });
    } finally {
      if (prepared.equals(PREPARED.get())) {
        abandon(decision);
      }
      PREPARED.set(outer);
    }
  }

  private Decision takeDecision(boolean keepsCall) {
    Prepared prepared = PREPARED.get();
    if (prepared == null || !prepared.breaker().equals(this)) {
      return gate.decide(keepsCall);
    }
    PREPARED.remove();
    return prepared.decision();
  }

  /** Admits a stream, whose subscriber keeps the client's call so that it can report each item. */
  Subscriber subscribe() {
    Decision decision = takeDecision(true);
    if (!admits(decision)) {
      throw createCallNotPermittedException(this);
    }
    return new Subscriber(decision);
  }

  /** Counts the signals of one subscription as Resilience4j's operator does, and its items too. */
  final class Subscriber {
    private final Decision decision;
    private final long start = getCurrentTimestamp();
    private final AtomicBoolean ended = new AtomicBoolean();
    private volatile boolean hasItems;

    private Subscriber(Decision decision) {
      this.decision = decision;
    }

    void onItem() {
      hasItems = true;
      if (decision.call() != null) {
        decision.call().item();
      }
    }

    void onEnd(@Nullable Throwable error, boolean cancelled) {
      if (ended.getAndSet(true)) {
        return;
      } else if (error != null) {
        outcomes.error(decision.call(), since(start), error);
      } else if (hasItems || !cancelled) {
        outcomes.result(decision.call(), since(start), null);
      } else {
        abandon(decision);
      }
    }
  }

  @Override
  public boolean tryAcquirePermission() {
    Decision decision = takeDecision(false);
    if (!admits(decision)) {
      return false;
    }
    Call call = decision.call();
    if (call != null && !probes.adopt(call)) {
      call.detach(); // Its end brings the duration, from which the client makes a new call.
    }
    return true;
  }

  @Override
  public void acquirePermission() {
    if (!tryAcquirePermission()) {
      throw createCallNotPermittedException(this);
    }
  }

  @Override
  public void releasePermission() {
    CircuitBreaker standIn = tracker.current().standIn();
    if (probes.release() && standIn != null) {
      standIn.releasePermission();
    }
    circuit.pastCall(Duration.ZERO).forget(); // Frees the slot of a detached call.
  }

  @Override
  public void onSuccess(long duration, TimeUnit unit) {
    outcomes.result(null, duration(duration, unit), null);
  }

  @Override
  public void onResult(long duration, TimeUnit unit, @Nullable Object result) {
    outcomes.result(null, duration(duration, unit), result);
  }

  @Override
  public void onError(long duration, TimeUnit unit, Throwable error) {
    outcomes.error(null, duration(duration, unit), error);
  }

  /** The annotation uses this. It keeps the client's call, so a slow call counts before its end. */
  @Override
  public <T> T executeCheckedSupplier(CheckedSupplier<T> supplier) throws Throwable {
    Decision decision = gate.decide(true);
    if (!admits(decision)) {
      throw createCallNotPermittedException(this);
    }
    long start = getCurrentTimestamp();
    try {
      T result = decision.run(supplier::get);
      outcomes.result(decision.call(), since(start), result);
      return result;
    } catch (Exception error) {
      outcomes.error(decision.call(), since(start), error);
      throw error;
    } finally {
      abandon(decision); // As in Resilience4j, an Error is no outcome.
    }
  }

  /** The supplier runs on the caller's thread: inner aspects of Spring need its thread-locals. */
  @Override
  public <T> CompletionStage<T> executeCompletionStage(Supplier<CompletionStage<T>> supplier) {
    var promise = new CompletableFuture<T>();
    start(gate.decide(true), supplier, promise);
    return promise;
  }

  @Override
  public <T> Supplier<CompletionStage<T>> decorateCompletionStage(
      Supplier<CompletionStage<T>> supplier) {
    return () -> executeCompletionStage(supplier);
  }

  private <T> void start(
      Decision decision, Supplier<CompletionStage<T>> supplier, CompletableFuture<T> promise) {
    if (!admits(decision)) {
      promise.completeExceptionally(createCallNotPermittedException(this));
      return;
    }
    long start = getCurrentTimestamp();
    CompletionStage<T> work;
    try {
      work =
          requireNonNull(
              decision.run(supplier::get),
              "the supplier returned null instead of a CompletionStage");
    } catch (Throwable error) {
      work = CompletableFuture.failedFuture(error);
    }
    var _ =
        work.whenComplete(
            (result, error) -> {
              try {
                if (error == null) {
                  outcomes.result(decision.call(), since(start), result);
                } else if (error instanceof Exception) {
                  outcomes.error(decision.call(), since(start), error);
                }
              } finally {
                abandon(decision);
                if (error == null) {
                  promise.complete(result);
                } else {
                  promise.completeExceptionally(error);
                }
              }
            });
  }

  private boolean admits(Decision decision) {
    Phase phase = tracker.current();
    if (!decision.admitted()) {
      phase.meter().countNotPermitted();
      if (phase.isObserved() && events.hasConsumers()) {
        events.publish(new CircuitBreakerOnCallNotPermittedEvent(name));
      }
    }
    return decision.admitted();
  }

  private Duration since(long start) {
    return duration(getCurrentTimestamp() - start, getTimestampUnit());
  }

  private static Duration duration(long amount, TimeUnit unit) {
    return Duration.ofNanos(Math.max(0, unit.toNanos(amount)));
  }

  @Override
  public void reset() {
    commands.reset();
  }

  @Override
  public void transitionToClosedState() {
    commands.close();
  }

  @Override
  public void transitionToOpenState() {
    commands.open(null);
  }

  @Override
  public void transitionToOpenStateFor(Duration wait) {
    commands.open(wait);
  }

  @Override
  public void transitionToOpenStateUntil(Instant end) {
    commands.open(Duration.between(clock.instant(), end));
  }

  @Override
  public void transitionToHalfOpenState() {
    commands.halfOpen();
  }

  @Override
  public void transitionToDisabledState() {
    commands.setMode(State.DISABLED, Mode.FORCED_CLOSED, CircuitBreaker::transitionToDisabledState);
  }

  @Override
  public void transitionToMetricsOnlyState() {
    commands.setMode(
        State.METRICS_ONLY, Mode.METRICS_ONLY, CircuitBreaker::transitionToMetricsOnlyState);
  }

  @Override
  public void transitionToForcedOpenState() {
    commands.setMode(
        State.FORCED_OPEN, Mode.FORCED_OPEN, CircuitBreaker::transitionToForcedOpenState);
  }

  @Override
  public String getName() {
    return name;
  }

  @Override
  public State getState() {
    return tracker.afterVerdict().shown();
  }

  @Override
  public CircuitBreakerConfig getCircuitBreakerConfig() {
    return config;
  }

  @Override
  public Metrics getMetrics() {
    return tracker.current().meter();
  }

  @Override
  public Map<String, String> getTags() {
    return tags;
  }

  @Override
  public EventPublisher getEventPublisher() {
    return events;
  }

  @Override
  public long getCurrentTimestamp() {
    return config.getCurrentTimestampFunction().apply(clock);
  }

  @Override
  public TimeUnit getTimestampUnit() {
    return config.getTimestampUnit();
  }

  @Override
  public String toString() {
    return "CircuitBreaker '" + name + "'";
  }
}

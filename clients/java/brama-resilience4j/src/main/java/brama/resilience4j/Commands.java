package brama.resilience4j;

import static brama.resilience4j.Logging.LOG;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import brama.client.Circuit;
import brama.client.Mode;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.StateTransition;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnResetEvent;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/**
 * The manual transitions of a breaker. They go to the cluster, unless the program keeps them local.
 * In Resilience4j they cannot fail, so one that the cluster refuses or does not answer holds for
 * this process.
 */
final class Commands {
  private static final String REASON = "a transition of Resilience4j";
  private static final Duration MOMENT = Duration.ofMillis(1);

  private final Circuit circuit;
  private final Tracker tracker;
  private final Events events;
  private final Predicate<String> shares;
  private final AtomicInteger pending = new AtomicInteger();

  Commands(Circuit circuit, Tracker tracker, Events events, Predicate<String> shares) {
    this.shares = shares;
    this.circuit = circuit;
    this.tracker = tracker;
    this.events = events;
  }

  void close() {
    await(send(State.CLOSED, () -> withoutMode(circuit.reset()), CircuitBreaker::reset));
  }

  void reset() {
    await(
        send(State.CLOSED, () -> withoutMode(circuit.reset()), CircuitBreaker::reset)
            .thenRun(
                () -> {
                  events.enqueue(new CircuitBreakerOnResetEvent(circuit.name().identifier()));
                  events.drain();
                }));
  }

  /** Opens for {@code wait}, or for the time of the policy if that is null. */
  void open(@Nullable Duration wait) {
    await(
        send(
            State.OPEN,
            () -> withoutMode(circuit.open(REASON, wait == null ? null : Policies.bounded(wait))),
            wait == null
                ? CircuitBreaker::transitionToOpenState
                : breaker -> breaker.transitionToOpenStateFor(wait)));
  }

  /** The cluster has no such command, but a circuit that opens for a moment becomes half-open. */
  void halfOpen() {
    await(
        send(
            State.HALF_OPEN,
            () -> {
              tracker.halfOpening.incrementAndGet();
              return withoutMode(circuit.open(REASON, MOMENT))
                  .thenCompose(opened -> endOfOpening(400))
                  .whenComplete((result, error) -> tracker.halfOpening.decrementAndGet());
            },
            breaker -> {
              breaker.transitionToOpenState();
              breaker.transitionToHalfOpenState();
            }));
  }

  void setMode(State target, Mode mode, Consumer<CircuitBreaker> local) {
    await(send(target, () -> circuit.setMode(mode, REASON, null), local));
  }

  /** Returns a future that never fails. It is complete if the cluster is known to be away. */
  private CompletableFuture<?> send(
      State target, Supplier<CompletableFuture<?>> remote, Consumer<CircuitBreaker> local) {
    String name = circuit.name().identifier();
    // This throws for the transitions that Resilience4j forbids.
    StateTransition.transitionBetween(name, tracker.current().shown(), target);
    if (!shares.test(name)) {
      tracker.keepLocal(target, local);
      return CompletableFuture.completedFuture(target);
    }
    boolean away = tracker.isAway();
    if (away) {
      tracker.override(target, local);
    }
    CompletableFuture<?> answer = remote.get();
    pending.incrementAndGet();
    CompletableFuture<?> done =
        answer.handle(
            (result, error) -> {
              pending.decrementAndGet();
              if (error == null && circuit.snapshot().shared()) {
                tracker.obeyed(target);
              } else if (!away) {
                tracker.override(target, local);
              }
              if (error != null) {
                Throwable cause = error instanceof CompletionException ? error.getCause() : error;
                String subject = Logging.label(name) + " is " + target;
                LOG.log(Level.WARNING, subject + " only in this process: " + cause);
              }
              return target;
            });
    return away ? CompletableFuture.completedFuture(target) : done;
  }

  /** The state underneath changes first, so that no process sees the old one. */
  private CompletableFuture<?> withoutMode(CompletableFuture<?> command) {
    return circuit.snapshot().mode() == Mode.NORMAL && pending.get() == 0
        ? command
        : CompletableFuture.allOf(command, circuit.setMode(Mode.NORMAL, REASON, null));
  }

  private CompletableFuture<Boolean> endOfOpening(int attempts) {
    if (attempts == 0 || circuit.snapshot().state() != brama.client.State.OPEN) {
      return CompletableFuture.completedFuture(true);
    }
    return new CompletableFuture<Boolean>()
        .completeOnTimeout(true, 5, MILLISECONDS)
        .thenCompose(later -> endOfOpening(attempts - 1));
  }

  private void await(CompletableFuture<?> command) {
    if (EventLoops.isCurrent() || events.isInConsumer()) {
      return;
    }
    try {
      command.get();
      events.awaitDrained();
    } catch (InterruptedException interrupt) {
      Thread.currentThread().interrupt();
    } catch (ExecutionException error) {
      throw new IllegalStateException("the state has changed during a transition", error);
    }
  }
}

package brama.resilience4j;

import static brama.resilience4j.Logging.LOG;

import io.github.resilience4j.circuitbreaker.CircuitBreaker.EventPublisher;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnCallNotPermittedEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnErrorEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnFailureRateExceededEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnIgnoredErrorEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnResetEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnSlowCallRateExceededEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnStateTransitionEvent;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerOnSuccessEvent;
import io.github.resilience4j.core.EventConsumer;
import io.github.resilience4j.core.EventProcessor;
import java.lang.System.Logger.Level;
import java.util.Queue;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;

/**
 * The events of a breaker. Those of a call are published on its thread. Any thread can notice a
 * transition, so these go through a queue, which one thread at a time publishes in order.
 */
final class Events extends EventProcessor<CircuitBreakerEvent> implements EventPublisher {
  private final Queue<CircuitBreakerEvent> transitions = new ArrayBlockingQueue<>(128);
  private final ReentrantLock publishing = new ReentrantLock();

  /** Calls the consumers. As in Resilience4j, their errors fail no call. */
  void publish(CircuitBreakerEvent event) {
    try {
      processEvent(event);
    } catch (Throwable error) {
      LOG.log(Level.WARNING, "A consumer of the event " + event.getEventType() + " fails", error);
    }
  }

  /** Queues an event without calling a consumer. Behind a stuck consumer, the oldest are lost. */
  void enqueue(CircuitBreakerEvent event) {
    while (!transitions.offer(event)) {
      transitions.poll();
    }
  }

  /** Publishes the queue, unless that is going on already. */
  void drain() {
    while (!transitions.isEmpty() && !isInConsumer() && publishing.tryLock()) {
      try {
        for (var event = transitions.poll(); event != null; event = transitions.poll()) {
          publish(event);
        }
      } finally {
        publishing.unlock();
      }
    }
  }

  /** Is {@link #drain}, but gives another thread that is publishing a second to finish. */
  void awaitDrained() throws InterruptedException {
    if (publishing.tryLock(1, TimeUnit.SECONDS)) {
      publishing.unlock();
    }
    drain();
  }

  /** Returns whether this thread runs the consumer of a transition. It can be the client's. */
  boolean isInConsumer() {
    return publishing.isHeldByCurrentThread();
  }

  @Override
  public EventPublisher onSuccess(EventConsumer<CircuitBreakerOnSuccessEvent> consumer) {
    return on(CircuitBreakerOnSuccessEvent.class, consumer);
  }

  @Override
  public EventPublisher onError(EventConsumer<CircuitBreakerOnErrorEvent> consumer) {
    return on(CircuitBreakerOnErrorEvent.class, consumer);
  }

  @Override
  public EventPublisher onStateTransition(
      EventConsumer<CircuitBreakerOnStateTransitionEvent> consumer) {
    return on(CircuitBreakerOnStateTransitionEvent.class, consumer);
  }

  @Override
  public EventPublisher onReset(EventConsumer<CircuitBreakerOnResetEvent> consumer) {
    return on(CircuitBreakerOnResetEvent.class, consumer);
  }

  @Override
  public EventPublisher onIgnoredError(EventConsumer<CircuitBreakerOnIgnoredErrorEvent> consumer) {
    return on(CircuitBreakerOnIgnoredErrorEvent.class, consumer);
  }

  @Override
  public EventPublisher onCallNotPermitted(
      EventConsumer<CircuitBreakerOnCallNotPermittedEvent> consumer) {
    return on(CircuitBreakerOnCallNotPermittedEvent.class, consumer);
  }

  @Override
  public EventPublisher onFailureRateExceeded(
      EventConsumer<CircuitBreakerOnFailureRateExceededEvent> consumer) {
    return on(CircuitBreakerOnFailureRateExceededEvent.class, consumer);
  }

  @Override
  public EventPublisher onSlowCallRateExceeded(
      EventConsumer<CircuitBreakerOnSlowCallRateExceededEvent> consumer) {
    return on(CircuitBreakerOnSlowCallRateExceededEvent.class, consumer);
  }

  private <E extends CircuitBreakerEvent> EventPublisher on(
      Class<E> type, EventConsumer<E> consumer) {
    registerConsumer(type.getName(), consumer);
    return this;
  }
}

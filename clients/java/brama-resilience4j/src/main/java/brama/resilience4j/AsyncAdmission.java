package brama.resilience4j;

import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import org.reactivestreams.Publisher;
import reactor.core.CoreSubscriber;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Scheduler;
import reactor.core.scheduler.Schedulers;

/**
 * Lets a call of Reactor wait for the cluster without blocking.
 *
 * <p>{@code CircuitBreakerOperator} wants its answer at once. On an event loop, it therefore probes
 * without a permit, and admits the first call before it knows the fleet's state. These methods wrap
 * a publisher that has this operator, and subscribe to it when the answer is there. After such a
 * wait, the subscription continues on the same event loop of Netty, or else on {@link
 * Schedulers#parallel()}.
 */
public final class AsyncAdmission {
  private AsyncAdmission() {}

  /** Wraps {@code guarded}, which has the operator of {@code breaker}. That can be a local one. */
  public static <T> Mono<T> of(CircuitBreaker breaker, Mono<T> guarded) {
    return breaker instanceof SharedBreaker shared
        ? Mono.defer(
            () -> EventLoops.isCurrent() ? Mono.fromDirect(admit(shared, guarded)) : guarded)
        : guarded;
  }

  /** Wraps {@code guarded}, which has the operator of {@code breaker}. That can be a local one. */
  public static <T> Flux<T> of(CircuitBreaker breaker, Flux<T> guarded) {
    return breaker instanceof SharedBreaker shared
        ? Flux.defer(() -> EventLoops.isCurrent() ? admit(shared, guarded) : guarded)
        : guarded;
  }

  /**
   * Guards {@code work} in the place of {@code CircuitBreakerOperator}, which tells a breaker only
   * the end of a stream. With {@link Sharing#ADAPTIVE} and {@link Sharing#NO_POLICY}, the first
   * item then is the answer of the dependency. Other breakers judge the whole call, as configured.
   */
  public static <T> Flux<T> stream(CircuitBreaker breaker, Flux<T> work) {
    if (!(breaker instanceof SharedBreaker shared) || shared.ownRules) {
      return of(breaker, work.transformDeferred(CircuitBreakerOperator.of(breaker)));
    }
    return of(breaker, Flux.defer(() -> observe(work, shared.subscribe())));
  }

  private static <T> Flux<T> observe(Flux<T> work, SharedBreaker.Subscriber subscriber) {
    return work.doOnNext(item -> subscriber.onItem())
        .doOnComplete(() -> subscriber.onEnd(null, false))
        .doOnError(error -> subscriber.onEnd(error, false))
        .doOnCancel(() -> subscriber.onEnd(null, true));
  }

  private static <T> Publisher<T> admit(SharedBreaker breaker, Publisher<T> guarded) {
    CompletableFuture<Decision> future = breaker.decideAsync();
    if (future.isDone()) {
      return new Decided<>(breaker, future.join(), guarded);
    }
    var taken = new AtomicBoolean();
    Consumer<Decision> giveUp =
        decision -> {
          if (!taken.getAndSet(true)) {
            breaker.abandon(decision);
          }
        };
    // After a response from another thread, Reactor Netty can stop reading the connection:
    // https://github.com/reactor/reactor-netty/issues/4361
    Scheduler scheduler =
        EventLoops.currentOfNetty().map(Schedulers::fromExecutor).orElseGet(Schedulers::parallel);
    return Mono.fromFuture(future, true)
        .publishOn(scheduler)
        .filter(decision -> !taken.getAndSet(true))
        .flatMapMany(decision -> new Decided<>(breaker, decision, guarded))
        .doFinally(
            signal -> {
              var _ = future.thenAccept(giveUp);
            });
  }

  /** Subscribes to a publisher whose operator gets a decision that is made already. */
  private static final class Decided<T> extends Flux<T> {
    private final SharedBreaker breaker;
    private final Decision decision;
    private final Publisher<T> guarded;

    Decided(SharedBreaker breaker, Decision decision, Publisher<T> guarded) {
      this.breaker = breaker;
      this.decision = decision;
      this.guarded = guarded;
    }

    @Override
    public void subscribe(CoreSubscriber<? super T> subscriber) {
      breaker.withDecision(decision, () -> guarded.subscribe(subscriber));
    }
  }
}

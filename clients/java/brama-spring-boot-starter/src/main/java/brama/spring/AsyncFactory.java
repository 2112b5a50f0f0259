package brama.spring;

import brama.resilience4j.AsyncAdmission;
import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import io.github.resilience4j.timelimiter.TimeLimiterRegistry;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.springframework.cloud.circuitbreaker.resilience4j.ReactiveResilience4JCircuitBreakerFactory;
import org.springframework.cloud.circuitbreaker.resilience4j.ReactiveResilience4jBulkheadProvider;
import org.springframework.cloud.circuitbreaker.resilience4j.Resilience4JConfigurationProperties;
import org.springframework.cloud.client.circuitbreaker.ReactiveCircuitBreaker;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/**
 * Lets the reactive breakers of Spring Cloud wait for the cluster without blocking, before their
 * time limit begins. It is a subclass because Gateway asks for Resilience4j's factory.
 */
final class AsyncFactory extends ReactiveResilience4JCircuitBreakerFactory {
  AsyncFactory(
      CircuitBreakerRegistry breakers,
      TimeLimiterRegistry limiters,
      @Nullable ReactiveResilience4jBulkheadProvider bulkheads,
      Resilience4JConfigurationProperties properties) {
    super(breakers, limiters, bulkheads, properties);
  }

  @Override
  public ReactiveCircuitBreaker create(String id, String group) {
    ReactiveCircuitBreaker inner = super.create(id, group);
    // The first `run` puts the breaker into the registry.
    return new ReactiveCircuitBreaker() {
      @Override
      public <T> Mono<T> run(Mono<T> work, Function<Throwable, Mono<T>> fallback) {
        Mono<T> guarded = inner.run(work, fallback);
        return getCircuitBreakerRegistry()
            .find(id)
            .map(breaker -> AsyncAdmission.of(breaker, guarded))
            .orElse(guarded);
      }

      @Override
      public <T> Flux<T> run(Flux<T> work, Function<Throwable, Flux<T>> fallback) {
        Flux<T> guarded = inner.run(work, fallback);
        return getCircuitBreakerRegistry()
            .find(id)
            .map(breaker -> AsyncAdmission.of(breaker, guarded))
            .orElse(guarded);
      }
    };
  }
}

package brama.spring;

import brama.resilience4j.AsyncAdmission;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.spring6.circuitbreaker.configure.ReactorCircuitBreakerAspectExt;
import org.aspectj.lang.ProceedingJoinPoint;
import org.aspectj.lang.reflect.MethodSignature;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/** Lets annotated methods that return a Mono or a Flux wait for the cluster without blocking. */
final class AsyncAspect extends ReactorCircuitBreakerAspectExt {
  @Override
  public Object handle(ProceedingJoinPoint point, CircuitBreaker breaker, String method)
      throws Throwable {
    Class<?> type = ((MethodSignature) point.getSignature()).getReturnType();
    return Flux.class.isAssignableFrom(type)
        ? AsyncAdmission.stream(breaker, (Flux<?>) point.proceed())
        : AsyncAdmission.of(breaker, (Mono<?>) super.handle(point, breaker, method));
  }
}

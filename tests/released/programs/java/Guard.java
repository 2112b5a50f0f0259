import brama.client.Admission;
import brama.client.BramaClient;
import brama.client.Call;
import brama.client.Circuit;
import brama.client.Policy;
import brama.client.RejectedException;
import brama.client.Rejection;
import brama.resilience4j.AsyncAdmission;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import brama.resilience4j.Sharing;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** A circuit or a breaker of the adapter, with one way to guard work. */
final class Guard {
  /** What each way lacks. */
  static final Map<String, List<String>> WAYS =
      Map.of(
          "call", List.of("fallback"),
          "acquire", List.of("fallback", "later"),
          "admit-now", List.of("fallback", "later"),
          "async-call", List.of("fallback", "later", "progress"),
          "async-admit", List.of("fallback", "later", "progress"),
          "resilience4j-callable", List.of("fallback", "timeout"),
          "resilience4j-checked", List.of("fallback", "timeout"),
          "resilience4j-async-stage", List.of("fallback", "timeout", "later", "progress"),
          "resilience4j-async-operator", List.of("fallback", "timeout", "later", "progress"),
          "resilience4j-async-admission", List.of("fallback", "timeout", "later", "progress"));

  final BramaClient client;
  private final String way;
  private final Circuit circuit;

  /** Null for the ways of the client itself. */
  private final CircuitBreaker breaker;

  Guard(BramaClient client, Program.Command declared) {
    this.client = client;
    way = declared.way();
    breaker = way.startsWith("resilience4j") ? breaker(client, declared) : null;
    var builder = client.circuitBuilder(declared.circuit());
    if (breaker == null) {
      builder.policy(
          Policy.empty().adaptive(declared.adaptive()).maxAttempts(declared.maxAttempts()));
    }
    if (declared.timeoutMs() != null) {
      builder.timeout(Duration.ofMillis(declared.timeoutMs()));
    }
    circuit = builder.build();
    circuit.register().join();
  }

  private static CircuitBreaker breaker(BramaClient client, Program.Command declared) {
    var config =
        CircuitBreakerConfig.custom()
            .minimumNumberOfCalls(declared.maxAttempts())
            .permittedNumberOfCallsInHalfOpenState(1);
    return BramaCircuitBreakerRegistry.builder(client)
        .sharing(name -> declared.adaptive() ? Sharing.ADAPTIVE : Sharing.SHARED)
        .build()
        .circuitBreaker(declared.circuit(), config.build());
  }

  void open(Duration expiry) {
    if (breaker == null) {
      circuit.open(null, expiry).join();
    } else if (expiry.toSeconds() > 0) {
      breaker.transitionToOpenStateFor(expiry);
    } else {
      // Resilience4j misses the end of a period that is over before its transition is.
      breaker.transitionToOpenState();
      breaker.transitionToHalfOpenState();
    }
  }

  Enum<?> state() {
    return breaker == null ? circuit.snapshot().state() : breaker.getState();
  }

  boolean isAsync() {
    return way.contains("async");
  }

  Object call(Callable<Object> work) throws Exception {
    return switch (way) {
      case "call" -> circuit.call(work::call);
      case "acquire" -> endAfter(circuit.acquire(), work);
      case "admit-now" -> endAfter(admitted(circuit.admitNow()), work);
      case "resilience4j-callable" -> breaker.decorateCallable(work).call();
      case "resilience4j-checked" -> checked(work);
      default -> throw new IllegalArgumentException(way);
    };
  }

  CompletableFuture<Object> callAsync(Supplier<CompletableFuture<Object>> work) {
    return switch (way) {
      case "async-call" -> circuit.callAsync(work::get);
      case "async-admit" -> admitAsync(work);
      case "resilience4j-async-stage" ->
          breaker.executeCompletionStage(work::get).toCompletableFuture();
      case "resilience4j-async-operator" -> onEventLoop(operator(work));
      case "resilience4j-async-admission" ->
          onEventLoop(AsyncAdmission.of(breaker, operator(work)));
      default -> throw new IllegalArgumentException(way);
    };
  }

  private static Call admitted(Admission admission) {
    if (admission instanceof Rejection rejection) {
      throw new RejectedException(rejection);
    }
    return (Call) admission;
  }

  private static Object endAfter(Call call, Callable<Object> work) throws Exception {
    try {
      Object result = call.inside(work::call);
      call.succeed();
      return result;
    } catch (Exception error) {
      call.endWith(error);
      throw error;
    }
  }

  private Object checked(Callable<Object> work) throws Exception {
    try {
      return breaker.executeCheckedSupplier(work::call);
    } catch (Exception error) {
      throw error;
    } catch (Throwable error) {
      throw new AssertionError(error);
    }
  }

  private CompletableFuture<Object> admitAsync(Supplier<CompletableFuture<Object>> work) {
    CompletableFuture<Call> admission = circuit.admitAsync().thenApply(Guard::admitted);
    CompletableFuture<Object> result = admission.thenCompose(call -> call.inside(work::get));
    admission.thenAccept(
        call ->
            result.handle((value, error) -> error == null ? call.succeed() : call.endWith(error)));
    return result;
  }

  private Mono<Object> operator(Supplier<CompletableFuture<Object>> work) {
    return Mono.fromFuture(work).transformDeferred(CircuitBreakerOperator.of(breaker));
  }

  private static CompletableFuture<Object> onEventLoop(Mono<Object> guarded) {
    boolean isThere = Schedulers.isInNonBlockingThread();
    return (isThere ? guarded : guarded.subscribeOn(Schedulers.parallel())).toFuture();
  }
}

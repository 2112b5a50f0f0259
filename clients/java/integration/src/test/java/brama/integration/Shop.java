package brama.integration;

import brama.client.BramaClient;
import io.github.resilience4j.circuitbreaker.CallNotPermittedException;
import io.github.resilience4j.circuitbreaker.annotation.CircuitBreaker;
import io.github.resilience4j.timelimiter.annotation.TimeLimiter;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.cloud.client.circuitbreaker.CircuitBreakerFactory;
import org.springframework.cloud.client.circuitbreaker.ReactiveCircuitBreakerFactory;
import org.springframework.cloud.openfeign.EnableFeignClients;
import org.springframework.cloud.openfeign.FeignClient;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;

/**
 * An application in which only {@code /direct} knows of Brama. {@code /STYLE/BREAKER/RESULT} makes
 * a guarded call, and answers "ok", "failed" or "rejected".
 */
@Configuration(proxyBeanMethods = false)
@EnableAutoConfiguration
@EnableFeignClients(clients = Shop.Stock.class)
@Import({Shop.Guarded.class, Shop.Pages.class, Shop.Direct.class, Unavailable.class})
class Shop {
  @FeignClient(name = "stock", url = "${stock.url}")
  interface Stock {
    @GetMapping("/")
    String count();
  }

  static class Guarded {
    @CircuitBreaker(name = "#root.args[0]", fallbackMethod = "fallback")
    public String blocking(String breaker, Callable<String> work) throws Exception {
      return work.call();
    }

    /** The inner aspect works only on the thread of the caller. */
    @CircuitBreaker(name = "#root.args[0]")
    @TimeLimiter(name = "future")
    public CompletableFuture<String> future(String breaker, String result) {
      return work(result).toFuture();
    }

    @CircuitBreaker(name = "#root.args[0]")
    public Mono<String> mono(String breaker, String result) {
      return work(result);
    }

    @CircuitBreaker(name = "#root.args[0]")
    public Flux<String> flux(String breaker, String result) {
      return work(result).flux();
    }

    public String fallback(Exception error) {
      return describe(error);
    }
  }

  @RestController
  static class Pages {
    final CountDownLatch held = new CountDownLatch(1);
    final CountDownLatch released = new CountDownLatch(1);

    private final Guarded guarded;
    private final CircuitBreakerFactory<?, ?> factory;
    private final ReactiveCircuitBreakerFactory<?, ?> reactiveFactory;
    private final ObjectProvider<Stock> stock;

    Pages(
        Guarded guarded,
        CircuitBreakerFactory<?, ?> factory,
        ReactiveCircuitBreakerFactory<?, ?> reactiveFactory,
        ObjectProvider<Stock> stock) {
      this.guarded = guarded;
      this.factory = factory;
      this.reactiveFactory = reactiveFactory;
      this.stock = stock;
    }

    @GetMapping("/blocking/{breaker}/{result}")
    String blocking(@PathVariable String breaker, @PathVariable String result) throws Exception {
      return guarded.blocking(breaker, () -> produce(result));
    }

    @GetMapping("/future/{breaker}/{result}")
    CompletableFuture<String> future(@PathVariable String breaker, @PathVariable String result) {
      return guarded.future(breaker, result).exceptionally(Shop::describe);
    }

    @GetMapping("/mono/{breaker}/{result}")
    Mono<String> mono(@PathVariable String breaker, @PathVariable String result) {
      return guarded.mono(breaker, result).onErrorResume(Shop::recover);
    }

    @GetMapping("/flux/{breaker}/{result}")
    Mono<String> flux(@PathVariable String breaker, @PathVariable String result) {
      return guarded.flux(breaker, result).last().onErrorResume(Shop::recover);
    }

    @GetMapping("/cloud/{breaker}/{result}")
    String cloud(@PathVariable String breaker, @PathVariable String result) {
      return factory.create(breaker).run(() -> produce(result), Shop::describe);
    }

    @GetMapping("/reactive-cloud/{breaker}/{result}")
    Mono<String> reactiveCloud(@PathVariable String breaker, @PathVariable String result) {
      return reactiveFactory.create(breaker).run(work(result), Shop::recover);
    }

    @GetMapping("/feign")
    String feign() {
      try {
        return stock.getObject().count();
      } catch (RuntimeException error) {
        return describe(error);
      }
    }

    @GetMapping("/held")
    String held() throws Exception {
      return guarded.blocking(
          "bank",
          () -> {
            held.countDown();
            released.await();
            return "ok";
          });
    }

    @GetMapping("/thread")
    String thread() {
      return Thread.currentThread().getName();
    }

    @GetMapping("/same-thread/{breaker}")
    Mono<Boolean> sameThread(@PathVariable String breaker) {
      String caller = thread();
      return guarded.mono(breaker, "ok").map(result -> caller.equals(thread()));
    }
  }

  @RestController
  static class Direct {
    private final ObjectProvider<BramaClient> client;

    Direct(ObjectProvider<BramaClient> client) {
      this.client = client;
    }

    @GetMapping("/direct")
    CompletableFuture<String> direct() {
      return client
          .getObject()
          .circuit("direct")
          .callAsync(() -> CompletableFuture.completedFuture("ok"));
    }
  }

  private static String produce(String result) {
    return switch (result) {
      case "fail" -> throw new IllegalStateException("the dependency is down");
      case "mistake" -> throw new IllegalArgumentException("the caller is wrong");
      default -> result;
    };
  }

  private static Mono<String> work(String result) {
    return result.equals("never") ? Mono.never() : Mono.fromCallable(() -> produce(result));
  }

  private static Mono<String> recover(Throwable error) {
    return Mono.just(describe(error));
  }

  private static String describe(Throwable error) {
    if (error instanceof CallNotPermittedException) {
      return "rejected";
    }
    return error.getCause() == null ? "failed" : describe(error.getCause());
  }
}

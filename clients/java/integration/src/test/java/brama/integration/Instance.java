package brama.integration;

import brama.client.BramaClient;
import brama.client.Circuit;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.util.ClassUtils;

/** A running {@link Shop}. Its properties are those of application.yml and of its start. */
record Instance(ConfigurableApplicationContext context) implements AutoCloseable {
  static Instance mvc(String... properties) {
    return run(
        new SpringApplicationBuilder(Shop.class).web(WebApplicationType.SERVLET), properties);
  }

  /** Starts on Netty with Gateway. Boot would choose Tomcat, which is on the class path too. */
  static Instance webFlux(String... properties) {
    System.setProperty("reactor.netty.ioWorkerCount", "1");
    Class<?> netty =
        Stream.of("web.embedded.netty", "reactor.netty")
            .map(folder -> "org.springframework.boot." + folder + ".NettyReactiveWebServerFactory")
            .filter(name -> ClassUtils.isPresent(name, null))
            .map(name -> ClassUtils.resolveClassName(name, null))
            .findFirst()
            .orElseThrow();
    return run(
        new SpringApplicationBuilder(Shop.class)
            .web(WebApplicationType.REACTIVE)
            .initializers((GenericApplicationContext context) -> context.registerBean(netty)),
        properties);
  }

  static Instance withoutWeb(Class<?> configuration, String... properties) {
    return run(
        new SpringApplicationBuilder(configuration).web(WebApplicationType.NONE), properties);
  }

  private static Instance run(SpringApplicationBuilder application, String... properties) {
    List<String> arguments = new ArrayList<>();
    Stream.of(properties).forEach(property -> arguments.add("--" + property));
    return new Instance(
        application
            .properties("stock.url=http://127.0.0.1:1")
            .registerShutdownHook(false)
            .run(arguments.toArray(String[]::new)));
  }

  int port() {
    return context.getEnvironment().getRequiredProperty("local.server.port", Integer.class);
  }

  String get(String path) throws Exception {
    return Http.get(port(), path);
  }

  BramaClient client() {
    return context.getBean(BramaClient.class);
  }

  Circuit circuit(String scope, String name) {
    return client().circuitBuilder(name).scope(scope).build();
  }

  CircuitBreaker breaker(String name) {
    return context.getBean(CircuitBreakerRegistry.class).circuitBreaker(name);
  }

  @Override
  public void close() {
    context.close();
  }
}

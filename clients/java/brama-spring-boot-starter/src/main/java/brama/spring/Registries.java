package brama.spring;

import brama.client.BramaClient;
import brama.client.CircuitName;
import brama.resilience4j.BramaCircuitBreakerRegistry;
import brama.resilience4j.Sharing;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import io.github.resilience4j.common.CompositeCustomizer;
import io.github.resilience4j.common.circuitbreaker.configuration.CircuitBreakerConfigCustomizer;
import io.github.resilience4j.consumer.DefaultEventConsumerRegistry;
import io.github.resilience4j.consumer.EventConsumerRegistry;
import io.github.resilience4j.core.registry.CompositeRegistryEventConsumer;
import io.github.resilience4j.core.registry.RegistryEventConsumer;
import io.github.resilience4j.spring6.circuitbreaker.configure.CircuitBreakerConfiguration;
import io.github.resilience4j.spring6.circuitbreaker.configure.CircuitBreakerConfigurationProperties;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;

/** Makes a registry with the breakers of the properties {@code resilience4j.circuitbreaker.*}. */
final class Registries {
  private static final Log LOG = LogFactory.getLog("brama.spring");

  private final BramaClient client;
  private final BramaProperties properties;
  private final String scope;
  private final TransitionRule transitions;
  private final CircuitBreakerConfigurationProperties breakers;
  private final CompositeCustomizer<CircuitBreakerConfigCustomizer> customizer;
  private final EventConsumerRegistry<CircuitBreakerEvent> eventBuffers;
  private final RegistryEventConsumer<CircuitBreaker> consumer;
  private final AtomicBoolean warnedOfHealth = new AtomicBoolean();

  Registries(
      BramaClient client,
      BramaProperties properties,
      String scope,
      TransitionRule transitions,
      CircuitBreakerConfigurationProperties breakers,
      CompositeCustomizer<CircuitBreakerConfigCustomizer> customizer,
      EventConsumerRegistry<CircuitBreakerEvent> eventBuffers,
      RegistryEventConsumer<CircuitBreaker> consumer) {
    this.client = client;
    this.properties = properties;
    this.scope = scope;
    this.transitions = transitions;
    this.breakers = breakers;
    this.customizer = customizer;
    this.eventBuffers = eventBuffers;
    this.consumer = consumer;
  }

  /**
   * Copies a registry of Resilience4j, so each of its versions reads the properties its own way.
   */
  BramaCircuitBreakerRegistry create() {
    var resilience4j = new CircuitBreakerConfiguration(breakers);
    CircuitBreakerRegistry model =
        resilience4j.circuitBreakerRegistry(
            new DefaultEventConsumerRegistry<>(),
            new CompositeRegistryEventConsumer<>(List.of()),
            customizer);
    var builder =
        BramaCircuitBreakerRegistry.builder(client)
            .scope(scope)
            .sharing(this::sharingOf)
            .shareTransitions(transitions)
            // Otherwise a stop could make Kubernetes restart each pod.
            .showPauses(name -> !failsHealth(name))
            .tags(model.getTags())
            .eventConsumer(consumer);
    for (String name : breakers.getConfigs().keySet()) {
      model.getConfiguration(name).ifPresent(config -> builder.config(name, config));
    }
    BramaCircuitBreakerRegistry registry = builder.build();
    resilience4j.registerEventConsumer(registry, eventBuffers);
    for (CircuitBreaker breaker : model.getAllCircuitBreakers()) {
      registry.circuitBreaker(breaker.getName(), breaker.getCircuitBreakerConfig());
    }
    if (scope.isEmpty() && properties.scope() == null) {
      LOG.warn(
          "Brama shares the circuit breakers with all services that use the same names. Set"
              + " spring.application.name or brama.scope to separate them.");
    } else {
      LOG.info(
          "Brama shares the circuit breakers in the scope '"
              + scope
              + "'. Those of CircuitBreaker.of(..) and of other registries stay local.");
    }
    return registry;
  }

  static void warnOfLocalOnes(ListableBeanFactory beans) {
    beans
        .getBeansOfType(CircuitBreakerRegistry.class)
        .forEach(
            (name, registry) -> {
              if (!(registry instanceof BramaCircuitBreakerRegistry)) {
                LOG.warn(
                    "The circuit breakers of the bean '"
                        + name
                        + "' stay local. To share them, remove that bean, or make it with"
                        + " BramaCircuitBreakerRegistry.builder(client).");
              }
            });
  }

  private boolean failsHealth(String name) {
    return breakers
        .findCircuitBreakerProperties(name)
        .filter(settings -> Boolean.TRUE.equals(settings.getAllowHealthIndicatorToFail()))
        .isPresent();
  }

  private Sharing sharingOf(String name) {
    Sharing sharing = properties.sharingOf(name);
    if (sharing != Sharing.LOCAL && failsHealth(name) && !warnedOfHealth.getAndSet(true)) {
      LOG.warn(
          "CircuitBreaker '"
              + new CircuitName("", name)
              + "', and any other with this setting: allowHealthIndicatorToFail marks all replicas"
              + " as DOWN at once when the shared circuit opens. Turn it off, or keep the breaker"
              + " local.");
    }
    return sharing;
  }
}

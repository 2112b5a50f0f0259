package brama.spring;

import static java.util.Objects.requireNonNullElse;

import brama.client.BramaClient;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import io.github.resilience4j.circuitbreaker.event.CircuitBreakerEvent;
import io.github.resilience4j.common.CompositeCustomizer;
import io.github.resilience4j.common.circuitbreaker.configuration.CircuitBreakerConfigCustomizer;
import io.github.resilience4j.consumer.EventConsumerRegistry;
import io.github.resilience4j.core.registry.RegistryEventConsumer;
import io.github.resilience4j.spring6.circuitbreaker.configure.CircuitBreakerConfigurationProperties;
import io.github.resilience4j.spring6.circuitbreaker.configure.ReactorCircuitBreakerAspectExt;
import io.github.resilience4j.timelimiter.TimeLimiterRegistry;
import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.stream.Stream;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.ListableBeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.annotation.Qualifier;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.cloud.circuitbreaker.resilience4j.ReactiveResilience4JCircuitBreakerFactory;
import org.springframework.cloud.circuitbreaker.resilience4j.ReactiveResilience4jBulkheadProvider;
import org.springframework.cloud.circuitbreaker.resilience4j.Resilience4JConfigurationProperties;
import org.springframework.cloud.client.circuitbreaker.Customizer;
import org.springframework.cloud.client.circuitbreaker.ReactiveCircuitBreakerFactory;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Lazy;
import org.springframework.context.annotation.Scope;
import org.springframework.context.annotation.ScopedProxyMode;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.util.ClassUtils;

/**
 * Replaces the registry of Resilience4j. The annotation, the actuator, Micrometer and Spring Cloud
 * all take their breakers from that bean. The modules of Resilience4j for Boot 3 and 4 have
 * different packages, so this class names them only in strings.
 */
@AutoConfiguration(
    after = BramaClientAutoConfiguration.class,
    afterName = "org.springframework.cloud.autoconfigure.RefreshAutoConfiguration",
    beforeName = {
      BramaResilience4jAutoConfiguration.BOOT_3,
      BramaResilience4jAutoConfiguration.BOOT_4,
      BramaResilience4jAutoConfiguration.BOOT_4_REFRESH,
      "org.springframework.cloud.circuitbreaker.resilience4j.ReactiveResilience4JAutoConfiguration"
    })
@ConditionalOnBean(BramaClient.class)
@EnableConfigurationProperties(BramaProperties.class)
public class BramaResilience4jAutoConfiguration {
  static final String BOOT_3 =
      "io.github.resilience4j.springboot3.circuitbreaker.autoconfigure.CircuitBreakerAutoConfiguration";
  static final String BOOT_4 =
      "io.github.resilience4j.springboot.circuitbreaker.autoconfigure.CircuitBreakerAutoConfiguration";
  static final String BOOT_4_REFRESH =
      "io.github.resilience4j.springboot.circuitbreaker.autoconfigure.CircuitBreakerRefreshScopedRegistryAutoConfiguration";

  @Bean
  LastToClose bramaLastToClose(ConfigurableListableBeanFactory beans) {
    return new LastToClose(beans);
  }

  @Bean
  @ConditionalOnMissingBean(name = "bramaRegistries")
  SmartInitializingSingleton bramaWithoutResilience4j() {
    return () ->
        LogFactory.getLog("brama.spring")
            .info(
                "Brama finds no Resilience4j for Spring Boot, so it only provides the bean"
                    + " BramaClient.");
  }

  @Configuration(proxyBeanMethods = false)
  @Conditional(HasResilience4j.class)
  @ConditionalOnBean(BramaClient.class)
  static class Registry {
    @Bean
    TransitionRule bramaTransitionRule(ApplicationContext context, BramaProperties properties) {
      return new TransitionRule(context, properties.transitions());
    }

    @Bean
    @Lazy
    Registries bramaRegistries(
        BramaClient client,
        BramaProperties properties,
        Environment environment,
        TransitionRule transitions,
        CircuitBreakerConfigurationProperties breakers,
        @Qualifier("compositeCircuitBreakerCustomizer")
            CompositeCustomizer<CircuitBreakerConfigCustomizer> customizer,
        EventConsumerRegistry<CircuitBreakerEvent> eventBuffers,
        RegistryEventConsumer<CircuitBreaker> consumer) {
      String application = environment.getProperty("spring.application.name", "");
      String scope = requireNonNullElse(properties.scope(), application);
      return new Registries(
          client, properties, scope, transitions, breakers, customizer, eventBuffers, consumer);
    }

    @Bean
    @ConditionalOnBean(CircuitBreakerRegistry.class)
    SmartInitializingSingleton bramaOwnRegistry(ListableBeanFactory beans) {
      return () -> Registries.warnOfLocalOnes(beans);
    }

    /** With Spring Cloud, the module for Boot 4 makes its registry again after each refresh. */
    @Bean(name = "circuitBreakerRegistry", destroyMethod = "close")
    @Scope(value = "refresh", proxyMode = ScopedProxyMode.TARGET_CLASS)
    @ConditionalOnClass(name = BOOT_4_REFRESH)
    @ConditionalOnBean(type = "org.springframework.cloud.context.scope.refresh.RefreshScope")
    @ConditionalOnMissingBean
    CircuitBreakerRegistry refreshedRegistry(Registries registries) {
      return registries.create();
    }

    @Bean(name = "circuitBreakerRegistry", destroyMethod = "close")
    @ConditionalOnMissingBean
    CircuitBreakerRegistry registry(Registries registries) {
      return registries.create();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @Conditional(HasResilience4j.class)
  @ConditionalOnBean(BramaClient.class)
  @ConditionalOnClass(
      name = {
        "org.aspectj.lang.ProceedingJoinPoint",
        "io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator",
        "reactor.core.publisher.Mono"
      })
  static class ReactiveAnnotation {
    @Bean
    @ConditionalOnMissingBean
    ReactorCircuitBreakerAspectExt reactorCircuitBreakerAspect() {
      return new AsyncAspect();
    }
  }

  @Configuration(proxyBeanMethods = false)
  @Conditional(HasResilience4j.class)
  @ConditionalOnBean(BramaClient.class)
  @ConditionalOnClass(
      name = {
        "org.springframework.cloud.circuitbreaker.resilience4j.ReactiveResilience4jBulkheadProvider",
        "io.github.resilience4j.reactor.circuitbreaker.operator.CircuitBreakerOperator",
        "reactor.core.publisher.Mono"
      })
  @ConditionalOnProperty(
      name = {
        "spring.cloud.circuitbreaker.resilience4j.enabled",
        "spring.cloud.circuitbreaker.resilience4j.reactive.enabled"
      },
      matchIfMissing = true)
  @EnableConfigurationProperties(Resilience4JConfigurationProperties.class)
  static class ReactiveSpringCloud {
    @Bean
    @ConditionalOnMissingBean(ReactiveCircuitBreakerFactory.class)
    ReactiveResilience4JCircuitBreakerFactory reactiveResilience4JCircuitBreakerFactory(
        CircuitBreakerRegistry breakers,
        TimeLimiterRegistry limiters,
        ObjectProvider<ReactiveResilience4jBulkheadProvider> bulkheads,
        Resilience4JConfigurationProperties properties,
        ObjectProvider<Customizer<ReactiveResilience4JCircuitBreakerFactory>> customizers) {
      var factory = new AsyncFactory(breakers, limiters, bulkheads.getIfAvailable(), properties);
      customizers.orderedStream().forEach(customizer -> customizer.customize(factory));
      return factory;
    }
  }

  @Configuration(proxyBeanMethods = false)
  @ConditionalOnBean(BramaClient.class)
  @ConditionalOnClass(name = "io.micrometer.core.instrument.binder.MeterBinder")
  static class Metrics {
    /** It asks for the client late, because a customizer of the client can need the meters. */
    @Bean
    MeterBinder bramaConnected(ObjectProvider<BramaClient> client) {
      return meters ->
          Gauge.builder("brama.connected", () -> client.getObject().health().connected() ? 1 : 0)
              .description("1 while a node with a quorum keeps the circuits current, else 0")
              .register(meters);
    }
  }

  static class HasResilience4j implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      return Stream.of(BOOT_3, BOOT_4)
          .anyMatch(name -> ClassUtils.isPresent(name, context.getClassLoader()));
    }
  }
}

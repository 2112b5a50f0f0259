package brama.spring;

import brama.client.BramaClient;
import brama.client.ClientBuilder;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.apache.commons.logging.LogFactory;
import org.jspecify.annotations.Nullable;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.core.env.Environment;
import org.springframework.core.type.AnnotatedTypeMetadata;
import org.springframework.util.StringUtils;

/** Makes the client if there are endpoints, unless the application has its own. */
@AutoConfiguration
public class BramaClientAutoConfiguration {
  /** Spring makes a bean of this type also with lazy initialization. */
  @Bean
  @ConditionalOnMissingBean(BramaClient.class)
  SmartInitializingSingleton bramaIsOff() {
    return () ->
        LogFactory.getLog("brama.spring")
            .info(
                "Brama is off, because brama.endpoints is not set or brama.standalone is true. All"
                    + " circuit breakers stay local.");
  }

  @Configuration(proxyBeanMethods = false)
  @Conditional(HasCluster.class)
  @EnableConfigurationProperties(BramaProperties.class)
  static class WithCluster {
    @Bean
    @ConditionalOnMissingBean
    BramaClient bramaClient(
        BramaProperties properties,
        Environment environment,
        ObjectProvider<BramaClientCustomizer> customizers) {
      ClientBuilder builder =
          BramaClient.builder()
              // Spring has read the variables, and other sources of properties can override them.
              .variables(Map.of())
              // The hooks of the JVM run while the web server still drains.
              .flushAtExit(false)
              .endpoints(properties.endpoints().toArray(String[]::new))
              .followDeployment(!Boolean.FALSE.equals(properties.followDeployment()))
              .typeOnlyReasons(properties.reasons() != BramaProperties.Reasons.TEXT);
      text(properties.service())
          .or(() -> text(environment.getProperty("spring.application.name")))
          .ifPresent(builder::service);
      Optional.ofNullable(properties.timeout()).ifPresent(builder::timeout);
      Optional.ofNullable(properties.acquireTimeout()).ifPresent(builder::acquireTimeout);
      Optional.ofNullable(properties.unreachableAfter()).ifPresent(builder::unreachableAfter);
      Optional.ofNullable(properties.stream()).ifPresent(builder::stream);
      Optional.ofNullable(properties.warnUnseen()).ifPresent(builder::warnUnseen);
      setCredentials(builder, properties);
      customizers.orderedStream().forEach(customizer -> customizer.customize(builder));
      return builder.build();
    }

    private static void setCredentials(ClientBuilder builder, BramaProperties properties) {
      text(properties.ca()).map(Path::of).ifPresent(builder::ca);
      text(properties.token()).ifPresent(builder::token);
      text(properties.tokenFile()).map(Path::of).ifPresent(builder::tokenFile);
      Optional<Path> cert = text(properties.cert()).map(Path::of);
      Optional<Path> key = text(properties.key()).map(Path::of);
      if (cert.isPresent() && key.isPresent()) {
        builder.certificate(cert.get(), key.get());
      } else if (cert.isPresent() || key.isPresent()) {
        throw new IllegalArgumentException("set both brama.cert and brama.key, or neither");
      }
    }

    private static Optional<String> text(@Nullable String value) {
      return Optional.ofNullable(value).filter(StringUtils::hasText);
    }
  }

  /** The endpoints can be one text or a list, which {@code ConditionalOnProperty} cannot see. */
  static class HasCluster implements Condition {
    @Override
    public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
      Binder binder = Binder.get(context.getEnvironment());
      return !binder.bind("brama.standalone", Boolean.class).orElse(false)
          && binder
              .bind("brama.endpoints", Bindable.listOf(String.class))
              .orElse(List.of())
              .stream()
              .anyMatch(StringUtils::hasText);
    }
  }
}

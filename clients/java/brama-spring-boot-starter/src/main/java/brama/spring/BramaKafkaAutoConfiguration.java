package brama.spring;

import brama.client.BramaClient;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.listener.CommonErrorHandler;

/** Keeps Spring Kafka's default error handler from dropping records that a breaker has rejected. */
@AutoConfiguration(
    after = BramaClientAutoConfiguration.class,
    afterName = {
      "org.springframework.boot.autoconfigure.kafka.KafkaAutoConfiguration",
      "org.springframework.boot.kafka.autoconfigure.KafkaAutoConfiguration"
    })
@ConditionalOnClass(CommonErrorHandler.class)
@ConditionalOnBean(BramaClient.class)
public class BramaKafkaAutoConfiguration {
  /** With transactions, Spring has no default handler, and one would replace the rollback. */
  @Bean
  @ConditionalOnMissingBean(
      value = CommonErrorHandler.class,
      type = "org.springframework.kafka.transaction.KafkaAwareTransactionManager")
  CommonErrorHandler bramaKafkaErrorHandler() {
    return new KafkaErrorHandler();
  }
}

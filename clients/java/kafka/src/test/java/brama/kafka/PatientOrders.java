package brama.kafka;

import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.util.backoff.FixedBackOff;

/** The usual listener with the error handler of the starter's README. */
class PatientOrders extends UsualOrders {
  PatientOrders(
      Shipping shipping, CircuitBreakerRegistry breakers, KafkaListenerEndpointRegistry listeners) {
    super(shipping, breakers, listeners);
  }

  @Bean
  static DefaultErrorHandler errorHandler() {
    return new DefaultErrorHandler(new FixedBackOff(1000, 600));
  }
}

package brama.kafka;

import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import io.github.resilience4j.circuitbreaker.annotation.CircuitBreaker;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.config.KafkaListenerEndpointRegistry;
import org.springframework.kafka.listener.MessageListenerContainer;

/**
 * The usual listener with Resilience4j, which knows nothing of Brama. Spring's default error
 * handler drops a record after ten attempts.
 */
class UsualOrders {
  private final Shipping shipping;

  UsualOrders(
      Shipping shipping, CircuitBreakerRegistry breakers, KafkaListenerEndpointRegistry listeners) {
    this.shipping = shipping;
    breakers
        .circuitBreaker("shipping")
        .getEventPublisher()
        .onStateTransition(
            event -> {
              var containers = listeners.getListenerContainers();
              switch (event.getStateTransition()) {
                case CLOSED_TO_OPEN, HALF_OPEN_TO_OPEN ->
                    containers.forEach(MessageListenerContainer::pause);
                case OPEN_TO_HALF_OPEN, HALF_OPEN_TO_CLOSED ->
                    containers.forEach(MessageListenerContainer::resume);
                default -> {}
              }
            });
  }

  @KafkaListener(topics = "${orders.topic}", groupId = "${orders.group}")
  @CircuitBreaker(name = "shipping")
  public void consume(String order) {
    shipping.ship(order);
  }
}

package brama.kafka;

import org.springframework.kafka.annotation.KafkaListener;

/** A listener without a guard, whose speed the recipe must have. */
class UnguardedOrders {
  private final Shipping shipping;

  UnguardedOrders(Shipping shipping) {
    this.shipping = shipping;
  }

  @KafkaListener(topics = "${orders.topic}", groupId = "${orders.group}")
  void consume(String order) {
    shipping.ship(order);
  }
}

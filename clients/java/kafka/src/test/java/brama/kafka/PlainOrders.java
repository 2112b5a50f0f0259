package brama.kafka;

import brama.client.Circuit;
import org.springframework.kafka.annotation.KafkaListener;

/** A guarded listener that neither pauses nor has an error handler of its own. */
class PlainOrders {
  private final Shipping shipping;
  private final Circuit circuit;

  PlainOrders(Shipping shipping, Circuit circuit) {
    this.shipping = shipping;
    this.circuit = circuit;
  }

  @KafkaListener(topics = "${orders.topic}", groupId = "${orders.group}")
  public void consume(String order) {
    circuit.run(() -> shipping.ship(order));
  }
}

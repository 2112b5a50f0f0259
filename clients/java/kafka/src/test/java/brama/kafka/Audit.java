package brama.kafka;

import org.springframework.kafka.annotation.KafkaListener;

/** Another listener of the application, which leaves its commits to Spring. */
class Audit {
  @KafkaListener(topics = "${orders.topic}", groupId = "${orders.group}-audit")
  void consume(String order) {}
}

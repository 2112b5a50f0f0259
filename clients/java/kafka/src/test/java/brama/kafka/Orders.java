package brama.kafka;

import brama.client.Circuit;
import brama.client.RejectedException;
import java.time.Duration;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.BackOff;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ContainerPostProcessor;
import org.springframework.kafka.listener.ConcurrentMessageListenerContainer;
import org.springframework.kafka.listener.ContainerProperties.AckMode;
import org.springframework.kafka.support.Acknowledgment;
import org.springframework.stereotype.Component;

/** The recipe of examples/queues/README.md, which has a copy of this class. */
@Component
class Orders {
  private static final Duration LONGEST_PAUSE = Duration.ofSeconds(1);
  private final Circuit circuit;
  private final Shipping shipping;

  Orders(Circuit circuit, Shipping shipping) {
    this.circuit = circuit;
    this.shipping = shipping;
  }

  // A failed order returns after 4, 16, 64 and 256 s, and then goes to the dead letters.
  @RetryableTopic(
      attempts = "5",
      backOff = @BackOff(delayString = "${orders.delay:4000}", multiplier = 4, maxDelay = 600_000),
      retryTopicSuffix = "-${orders.group}-retry",
      dltTopicSuffix = "-${orders.group}-dlt",
      concurrency = "1")
  @KafkaListener(
      topics = "${orders.topic}",
      groupId = "${orders.group}",
      properties = "max.poll.records=1", // All calls of a poll must fit into max.poll.interval.ms.
      containerPostProcessor = "ordersContainer")
  void consume(String order, Acknowledgment record) {
    Duration pause = circuit.readyIn();
    if (pause.isZero()) {
      try {
        circuit.run(() -> shipping.ship(order));
        record.acknowledge();
        return;
      } catch (RejectedException rejected) { // A rejection is no attempt.
        pause = rejected.rejection().retryAfter();
      }
    }
    // The consumer keeps polling while it pauses, so it stays in its group.
    record.nack(pause == null || pause.compareTo(LONGEST_PAUSE) > 0 ? LONGEST_PAUSE : pause);
  }

  @Bean
  static ContainerPostProcessor<Object, Object, ConcurrentMessageListenerContainer<Object, Object>>
      ordersContainer() {
    return container -> {
      var settings = container.getContainerProperties();
      settings.setAckMode(AckMode.MANUAL);
      settings.setSyncCommits(false); // The next call does not wait for the commit.
      settings.setPollTimeout(250); // A pause ends only between polls.
      if (container.getMainListenerId() != null) {
        // A record can reach a retry topic before the first consumer of that topic.
        settings.getKafkaConsumerProperties().setProperty("auto.offset.reset", "earliest");
      }
    };
  }
}

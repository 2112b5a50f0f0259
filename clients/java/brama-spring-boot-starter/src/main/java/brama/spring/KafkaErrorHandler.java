package brama.spring;

import brama.client.RejectedException;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.listener.MessageListenerContainer;
import org.springframework.util.backoff.FixedBackOff;

/** Spring Kafka's default error handler, except that a rejection uses up none of the attempts. */
final class KafkaErrorHandler extends DefaultErrorHandler {
  /** By name, because an application can lack Resilience4j. */
  private static final Set<String> REJECTIONS =
      Set.of(
          RejectedException.class.getName(),
          "io.github.resilience4j.circuitbreaker.CallNotPermittedException");

  private static final long PAUSE_MS = 1000;

  /** Causes can form a cycle. */
  private static final int MAX_CAUSES = 16;

  /** It counts separately, so a rejection does not reset the attempts of a bad record either. */
  private final DefaultErrorHandler rejections =
      new DefaultErrorHandler(new FixedBackOff(PAUSE_MS, FixedBackOff.UNLIMITED_ATTEMPTS));

  @Override
  public void handleRemaining(
      Exception error,
      List<ConsumerRecord<?, ?>> records,
      Consumer<?, ?> consumer,
      MessageListenerContainer container) {
    if (isRejection(error)) {
      rejections.handleRemaining(error, records, consumer, container);
    } else {
      super.handleRemaining(error, records, consumer, container);
    }
  }

  @Override
  public void clearThreadState() {
    super.clearThreadState();
    rejections.clearThreadState();
  }

  private static boolean isRejection(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause)
        .limit(MAX_CAUSES)
        .anyMatch(cause -> REJECTIONS.contains(cause.getClass().getName()));
  }
}

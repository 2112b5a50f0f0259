package brama.kafka;

import static java.util.stream.Collectors.toMap;
import static java.util.stream.Collectors.toSet;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.MemberDescription;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.kafka.test.EmbeddedKafkaKraftBroker;

/** A real Kafka broker on loopback, in this JVM. */
final class Broker implements AutoCloseable {
  private final EmbeddedKafkaKraftBroker kafka = new EmbeddedKafkaKraftBroker(1, 1);
  private final Set<String> topics = new HashSet<>();
  private final Admin admin;
  private final KafkaProducer<String, String> producer;

  Broker() {
    kafka.brokerProperty("group.initial.rebalance.delay.ms", "0");
    kafka.brokerProperty("offsets.topic.num.partitions", "1");
    // A busy machine must not make the controller fence the only broker.
    kafka.brokerProperty("broker.session.timeout.ms", "240000");
    kafka.adminTimeout(240).afterPropertiesSet();
    admin = Admin.create(settings());
    producer = new KafkaProducer<>(settings(), new StringSerializer(), new StringSerializer());
  }

  String address() {
    return kafka.getBrokersAsString();
  }

  /** Does nothing if it has created the topic before. */
  synchronized void create(String topic, int partitions) throws Exception {
    if (topics.add(topic)) {
      admin.createTopics(List.of(new NewTopic(topic, partitions, (short) 1))).all().get();
    }
  }

  void send(String topic, int partition, String value) {
    producer.send(new ProducerRecord<>(topic, partition, null, value));
  }

  /** Returns when the broker has stored all that was sent. */
  void flush() {
    producer.flush();
  }

  /** Returns the ids of the members that have partitions, or none while the group changes. */
  Set<String> members(String group) throws Exception {
    if (admin.listGroups().all().get().stream().noneMatch(any -> any.groupId().equals(group))) {
      return Set.of();
    }
    var state = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
    return state.members().stream()
        .filter(member -> state.groupState() == GroupState.STABLE)
        .filter(member -> !member.assignment().topicPartitions().isEmpty())
        .map(MemberDescription::consumerId)
        .collect(toSet());
  }

  /** Returns whether the group has committed each record of the topic. */
  boolean isConsumed(String group, String topic, int partitions) throws Exception {
    var committed = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
    var all = IntStream.range(0, partitions).mapToObj(index -> new TopicPartition(topic, index));
    return ends(all.toList()).entrySet().stream()
        .allMatch(
            end ->
                committed.get(end.getKey()) != null
                    && committed.get(end.getKey()).offset() == end.getValue());
  }

  /** Returns the number of records in a topic with one partition. */
  long count(String topic) throws Exception {
    var partition = new TopicPartition(topic, 0);
    return ends(List.of(partition)).get(partition);
  }

  /** Returns the records of a topic with one partition. */
  List<String> read(String topic) throws Exception {
    var values = new ArrayList<String>();
    var text = new StringDeserializer();
    long count = count(topic);
    try (var consumer = new KafkaConsumer<>(settings(), text, text)) {
      consumer.assign(List.of(new TopicPartition(topic, 0)));
      consumer.seekToBeginning(List.of());
      while (values.size() < count) {
        consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
      }
    }
    return values;
  }

  private Map<TopicPartition, Long> ends(Collection<TopicPartition> partitions) throws Exception {
    var latest = partitions.stream().collect(toMap(any -> any, any -> OffsetSpec.latest()));
    return admin.listOffsets(latest).all().get().entrySet().stream()
        .collect(toMap(Map.Entry::getKey, end -> end.getValue().offset()));
  }

  private Map<String, Object> settings() {
    return Map.of("bootstrap.servers", address());
  }

  @Override
  public void close() {
    producer.close();
    admin.close();
    kafka.destroy();
  }
}

package brama.kafka;

import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.LocalNode;
import brama.client.Policy;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.stream.Stream;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.support.GenericApplicationContext;

/** Spring applications that consume one topic. Each has a client of the real node. */
final class Fleet implements AutoCloseable {
  static final int REPLICAS = 3;

  /** How long a test waits for a condition. It exceeds the delays of the recipe. */
  private static final Duration WAIT_TIMEOUT = Duration.ofMinutes(8);

  private static final int NODE = LocalNode.start();
  private static final long ORDER_INTERVAL = Duration.ofSeconds(1).toNanos() / 6;

  @EnableAutoConfiguration
  static class Application {}

  /** The name of the group and of the scope. */
  final String name;

  final String topic;
  final Warehouse warehouse;
  final Broker broker;
  final Set<String> sent = new HashSet<>();

  private final List<ConfigurableApplicationContext> replicas = new ArrayList<>();
  private final int size;
  private final int threads;

  /** Each of {@code size} replicas has so many {@code threads}, and each thread one partition. */
  Fleet(String name, String topic, Broker broker, Warehouse warehouse, int size, int threads) {
    this.name = name;
    this.topic = topic;
    this.broker = broker;
    this.warehouse = warehouse;
    this.size = size;
    this.threads = threads;
  }

  /**
   * Starts the replicas, and waits until all are in the group.
   *
   * @param policy that of the bean {@link Circuit}, or null for no such bean
   * @param timeout that of a call of the warehouse
   */
  void start(Class<?> listener, Policy policy, Duration timeout, String... more) throws Exception {
    broker.create(topic, partitions());
    Stream<String> common =
        Stream.of(
            "spring.application.name=" + name,
            "spring.kafka.bootstrap-servers=" + broker.address(),
            "spring.kafka.listener.concurrency=" + threads,
            "orders.topic=" + topic,
            "orders.group=" + name,
            "brama.endpoints=127.0.0.1:" + NODE);
    String[] arguments =
        Stream.concat(common, Stream.of(more)).map(line -> "--" + line).toArray(String[]::new);
    for (int replica = 0; replica < size; replica++) {
      var shipping = new Shipping(warehouse, replica, timeout);
      replicas.add(
          new SpringApplicationBuilder(Application.class, listener)
              .web(WebApplicationType.NONE)
              .registerShutdownHook(false)
              .initializers((GenericApplicationContext beans) -> add(beans, shipping, policy))
              .run(arguments));
    }
    await("all consumers are in the group", () -> members().size() == partitions());
  }

  private void add(GenericApplicationContext beans, Shipping shipping, Policy policy) {
    beans.registerBean(Shipping.class, () -> shipping);
    if (policy != null) {
      beans.registerBean(
          Circuit.class,
          () -> beans.getBean(BramaClient.class).circuitBuilder(name).policy(policy).build());
    }
  }

  Set<String> members() throws Exception {
    return broker.members(name);
  }

  /** Sends an order to the next partition. */
  void send(String kind) {
    String order = kind + "-" + sent.size();
    broker.send(topic, sent.size() % partitions(), order);
    sent.add(order);
  }

  /** Sends six orders a second for so long. */
  void sendFor(Duration time) throws InterruptedException {
    long start = System.nanoTime();
    for (long next = 0; next < time.toNanos(); next += ORDER_INTERVAL) {
      send("order");
      NANOSECONDS.sleep(start + next + ORDER_INTERVAL - System.nanoTime());
    }
  }

  /** Returns the orders that are sent and not shipped. */
  Set<String> open() {
    var open = new HashSet<>(sent);
    open.removeAll(warehouse.shipped);
    return open;
  }

  boolean isConsumed() throws Exception {
    return broker.isConsumed(name, topic, partitions());
  }

  String deadLetterTopic() {
    return topic + "-" + name + "-dlt";
  }

  void await(String what, Callable<Boolean> condition) throws Exception {
    long deadline = System.nanoTime() + WAIT_TIMEOUT.toNanos();
    while (!condition.call()) {
      assertTrue(System.nanoTime() - deadline < 0, name + " waits in vain until " + what);
      Thread.sleep(250);
    }
  }

  private int partitions() {
    return size * threads;
  }

  @Override
  public void close() throws IOException {
    replicas.forEach(ConfigurableApplicationContext::close);
    warehouse.close();
  }
}

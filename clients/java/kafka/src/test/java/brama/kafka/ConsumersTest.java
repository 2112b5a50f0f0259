package brama.kafka;

import static brama.kafka.Warehouse.Condition.ANSWERS_503;
import static brama.kafka.Warehouse.Condition.HANGS;
import static brama.kafka.Warehouse.Condition.REFUSES;
import static brama.kafka.Warehouse.Condition.UP;
import static java.util.stream.Collectors.toSet;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.Policy;
import brama.kafka.Warehouse.Condition;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Phaser;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/**
 * Fleets of Spring Kafka consumers meet a dependency that fails. The cells of a test run side by
 * side on one broker. `check kafka` runs the tests whose names begin with "short". `check
 * kafka-in-full` runs the others with BRAMA_SIZE=full, which prints their figures.
 */
class ConsumersTest {
  private static final boolean FULL = "full".equals(System.getenv("BRAMA_SIZE"));
  private static final Policy ADAPTIVE = Policy.empty().adaptive(true);
  private static final Policy BUILT_IN = Policy.empty();
  private static final Duration TIMEOUT = Duration.ofSeconds(3);
  private static final Duration WARM_UP = Duration.ofSeconds(FULL ? 10 : 3);
  private static final Duration LONG_OUTAGE = Duration.ofSeconds(100);

  private static Broker broker;

  private final ExecutorService threads = Executors.newCachedThreadPool();
  private final List<Fleet> fleets = new CopyOnWriteArrayList<>();
  private final List<Executable> checks = new ArrayList<>();

  /** Further properties of the usual listener. */
  private List<String> settings = List.of();

  /** No cell begins while another one starts its applications, which takes CPU time. */
  private final Phaser started = new Phaser(1);

  @BeforeAll
  static void startBroker() {
    broker = new Broker();
  }

  @AfterAll
  static void stopBroker() {
    broker.close();
  }

  @AfterEach
  void stopFleets() throws Exception {
    threads.shutdownNow();
    ExecutorService closing = Executors.newCachedThreadPool();
    List<Callable<Boolean>> all = new ArrayList<>();
    for (Fleet fleet : fleets) {
      all.add(
          () -> {
            fleet.close();
            return true;
          });
    }
    for (Future<Boolean> closed : closing.invokeAll(all)) {
      closed.get();
    }
    closing.shutdown();
  }

  @Test
  void shortFormsLoseNothing() throws Exception {
    Duration outage = Duration.ofSeconds(12);
    recipeSurvives(ADAPTIVE, REFUSES, outage);
    recipeGivesUpPoison("adaptive", ADAPTIVE, 7);
    recipeShipsSlowBacklogOnce();
    recipeLeavesOthersAlone();
    defaultHandlerCountsNoRejection();
    // Ten attempts at once would drop each record of the outage, which has 72.
    Future<Integer> dropped = dropsOfUsualListener("adaptive", ANSWERS_503, outage);
    checks.add(() -> assertTrue(dropped.get() <= Fleet.REPLICAS, "dropped: " + dropped.get()));
    runCells();
  }

  @Test
  void shortExampleOfTheStarterIsTested() throws Exception {
    String readme = Files.readString(Path.of("../brama-spring-boot-starter/README.md"));
    String source = Files.readString(Path.of("src/test/java/brama/kafka/PatientOrders.java"));
    assertTrue(source.contains(readme.split("```java\n")[1].split("```")[0].indent(2)));
  }

  @Test
  void theRecipeLosesNothing() throws Exception {
    for (Policy policy : List.of(ADAPTIVE, BUILT_IN)) {
      recipeSurvives(policy, REFUSES, LONG_OUTAGE);
      recipeSurvives(policy, HANGS, LONG_OUTAGE);
    }
    recipeGivesUpPoison("adaptive", ADAPTIVE, 7);
    recipeGivesUpPoison("adaptive", ADAPTIVE, 1);
    recipeGivesUpPoison("built-in", BUILT_IN, 7);
    runCells();
  }

  @Test
  void theUsualListenerDropsAtMostOneMoreRecord() throws Exception {
    compareUsualListeners();
  }

  @Test
  void theUsualListenerWithOnePermitDropsAtMostOneMoreRecord() throws Exception {
    String breaker = "resilience4j.circuitbreaker.instances.shipping.";
    settings =
        List.of(
            breaker + "permittedNumberOfCallsInHalfOpenState=1",
            breaker + "waitDurationInOpenState=5s");
    for (String sharing : List.of("shared", "adaptive")) {
      Future<Integer> dropped = drops(PatientOrders.class, sharing, ANSWERS_503, LONG_OUTAGE);
      checks.add(() -> assertEquals(0, dropped.get(), sharing + " with more attempts"));
    }
    compareUsualListeners();
  }

  @Test
  void theRecipeWorksThroughABacklog() throws Exception {
    // Two workers finish 20 orders a second. The queue of 24 consumers outlasts the timeout.
    Duration work = Duration.ofMillis(100);
    Fleet overload = fleet("overload", new Warehouse(2, work), 8);
    Future<Integer> finished = shippedInAMinute(overload, Orders.class, work.multipliedBy(7));
    checks.add(() -> assertTrue(finished.get() >= 0.7 * 1200, "finished: " + finished.get()));
    Fleet guarded = fleet("healthy", new Warehouse(8, work), 1);
    Fleet unguarded = fleet("healthy-unguarded", new Warehouse(8, work), 1);
    Future<Integer> with = shippedInAMinute(guarded, Orders.class, TIMEOUT);
    Future<Integer> without = shippedInAMinute(unguarded, UnguardedOrders.class, TIMEOUT);
    checks.add(() -> assertTrue(with.get() >= 0.97 * without.get(), "the guard costs speed"));
    runCells();
  }

  /** The outages of 100 s only print their figures. */
  private void compareUsualListeners() throws Exception {
    for (Condition fault : List.of(ANSWERS_503, HANGS)) {
      Duration outage = Duration.ofSeconds(45);
      Future<Integer> plain = dropsOfUsualListener("plain", fault, outage);
      dropsOfUsualListener("plain", fault, LONG_OUTAGE);
      for (String sharing : List.of("shared", "adaptive")) {
        Future<Integer> dropped = dropsOfUsualListener(sharing, fault, outage);
        checks.add(() -> assertTrue(dropped.get() <= plain.get() + 1, sharing + ", " + fault));
        dropsOfUsualListener(sharing, fault, LONG_OUTAGE);
      }
    }
    runCells();
  }

  private void recipeSurvives(Policy policy, Condition fault, Duration outage) throws Exception {
    boolean adaptive = policy.equals(ADAPTIVE);
    Fleet fleet = fleet("recipe-" + (adaptive ? "adaptive-" : "built-in-") + fault);
    // A consumer that waited for the recovery inside its listener would leave the group.
    String interval = "max.poll.interval.ms=" + (FULL ? 30_000 : 10_000);
    cell(
        () -> fleet.start(Orders.class, policy, TIMEOUT, consumer(interval)),
        () -> {
          Set<String> members = fleet.members();
          long recovery = suffer(fleet, fault, outage);
          fleet.await("each order has an end", () -> fleet.open().size() <= deadLetters(fleet));
          double resumed = (Collections.max(fleet.warehouse.resumedAt.values()) - recovery) / 1e9;
          print(
              fleet,
              () ->
                  "%d of %d shipped, all consumers work after %.1f s"
                      .formatted(fleet.warehouse.shipped.size(), fleet.sent.size(), resumed));
          assertEquals(0, deadLetters(fleet), fleet.name);
          assertEquals(members, fleet.members(), fleet.name);
          assertEquals(Fleet.REPLICAS, fleet.warehouse.resumedAt.size(), fleet.name);
          assertTrue(!FULL || !adaptive || resumed <= 10, fleet.name + " resumes late");
          return 0;
        });
  }

  /** Each {@code spacing}-th order always gets a 500, five times. */
  private void recipeGivesUpPoison(String kind, Policy policy, int spacing) throws Exception {
    Fleet fleet = fleet("poison-" + kind + "-" + spacing);
    cell(
        () -> fleet.start(Orders.class, policy, TIMEOUT, "orders.delay=" + (FULL ? 4000 : 50)),
        () -> {
          fleet.sendFor(WARM_UP);
          for (int bad = 0; bad < 5; bad++) {
            fleet.send("poison");
            fleet.sendFor(Duration.ofSeconds(spacing - 1).dividedBy(6));
          }
          int mostOpen = 0;
          for (int second = 0; deadLetters(fleet) < 5; second++) {
            assertTrue(second < 600, fleet.name + " keeps its bad orders");
            fleet.sendFor(Duration.ofSeconds(1));
            mostOpen = Math.max(mostOpen, fleet.open().size() - 5);
          }
          fleet.await("the good orders are shipped", () -> fleet.open().size() == 5);
          int waited = mostOpen;
          print(fleet, () -> "at most %d of %d orders waited".formatted(waited, fleet.sent.size()));
          Set<String> poison =
              fleet.sent.stream().filter(order -> order.startsWith("poison")).collect(toSet());
          assertEquals(poison, Set.copyOf(broker.read(fleet.deadLetterTopic())));
          // A blocked partition would keep a third of the orders waiting.
          assertTrue(!FULL || waited < fleet.sent.size() / 6, "bad orders block the others");
          long attempts = fleet.warehouse.calls.stream().filter(poison::contains).count();
          assertTrue(attempts >= 5 * 5, "a rejection was an attempt");
          return 0;
        });
  }

  /** The calls of the backlog take longer than max.poll.interval.ms. Its last order is bad. */
  private void recipeShipsSlowBacklogOnce() throws Exception {
    Fleet fleet = replica("slow", "slow", Duration.ofMillis(700));
    cell(
        () -> fleet.start(Orders.class, ADAPTIVE, TIMEOUT, consumer("max.poll.interval.ms=10000")),
        () -> {
          Set<String> members = fleet.members();
          for (int order = 0; order < 20; order++) {
            fleet.send("order");
          }
          fleet.send("poison");
          fleet.await("the good orders are shipped", () -> fleet.open().size() == 1);
          assertEquals(members, fleet.members(), "the consumer has left its group");
          fleet.await("the bad order is committed too", fleet::isConsumed);
          for (String order : fleet.warehouse.shipped) {
            assertEquals(1, Collections.frequency(fleet.warehouse.calls, order), order);
          }
          return 0;
        });
  }

  /**
   * Two groups read one topic, and an order fails in the first. The second has another listener,
   * and Kafka's default for a new group, which skips the earlier records.
   */
  private void recipeLeavesOthersAlone() throws Exception {
    Fleet first = replica("first", "common", Duration.ZERO);
    Fleet second = replica("second", "common", Duration.ZERO);
    String retries = "common-second-retry-50";
    cell(
        () -> {
          broker.create("common", 1);
          broker.create(retries, 1);
          broker.send("common", 0, "earlier");
          broker.send(retries, 0, "early-retry");
          broker.flush();
          first.start(Orders.class, ADAPTIVE, TIMEOUT, "orders.delay=50");
          second.start(
              Orders.class,
              ADAPTIVE,
              TIMEOUT,
              "orders.delay=50",
              "spring.main.sources=" + Audit.class.getName(),
              "spring.kafka.consumer.auto-offset-reset=latest");
        },
        () -> {
          // A new group commits where it begins.
          second.await("the group has begun", second::isConsumed);
          first.await("the earlier order is shipped", first::isConsumed);
          first.warehouse.set(ANSWERS_503);
          first.send("order");
          first.await("the order fails", () -> first.warehouse.calls.contains("order-0"));
          first.warehouse.set(UP);
          first.await("the order is shipped", () -> first.open().isEmpty());
          second.await(
              "the other listener commits", () -> broker.isConsumed("second-audit", "common", 1));
          second.await("both orders are shipped", () -> second.warehouse.shipped.size() >= 2);
          Thread.sleep(2000); // The time for a call too many.
          assertEquals(
              List.of("early-retry", "order-0"), second.warehouse.calls.stream().sorted().toList());
          return 0;
        });
  }

  /** The circuit opens at the third failure, so rejections lie between the later attempts. */
  private void defaultHandlerCountsNoRejection() throws Exception {
    Fleet fleet = replica("plain", "plain", Duration.ZERO);
    Policy policy = Policy.empty().maxAttempts(3).expiry(Duration.ofMillis(1500));
    cell(
        () -> fleet.start(PlainOrders.class, policy, TIMEOUT),
        () -> {
          fleet.send("poison");
          fleet.send("order");
          fleet.await("the good order is shipped", () -> fleet.open().size() == 1);
          assertEquals(10, Collections.frequency(fleet.warehouse.calls, "poison-0"));
          return 0;
        });
  }

  private Future<Integer> dropsOfUsualListener(String sharing, Condition fault, Duration outage)
      throws Exception {
    return drops(UsualOrders.class, sharing, fault, outage);
  }

  /** {@code sharing} is a value of brama.sharing, or "plain" for Resilience4j alone. */
  private Future<Integer> drops(Class<?> listener, String sharing, Condition fault, Duration outage)
      throws Exception {
    String kind = listener.getSimpleName() + (settings.isEmpty() ? "-" : "-one-permit-");
    Fleet fleet = fleet(kind + sharing + "-" + fault + "-" + outage.toSeconds());
    String choice = sharing.equals("plain") ? "brama.standalone=true" : "brama.sharing=" + sharing;
    String[] all = Stream.concat(settings.stream(), Stream.of(choice)).toArray(String[]::new);
    return cell(
        () -> fleet.start(listener, null, TIMEOUT, all),
        () -> {
          suffer(fleet, fault, outage);
          fleet.await("all records are consumed", fleet::isConsumed);
          print(fleet, () -> "%d of %d dropped".formatted(fleet.open().size(), fleet.sent.size()));
          return fleet.open().size();
        });
  }

  private Future<Integer> shippedInAMinute(Fleet fleet, Class<?> listener, Duration timeout) {
    return cell(
        () -> fleet.start(listener, ADAPTIVE, timeout),
        () -> {
          fleet.sendFor(WARM_UP);
          int before = fleet.warehouse.shipped.size();
          for (int order = 0; order < 2400; order++) {
            fleet.send("order");
          }
          Thread.sleep(60_000);
          int shipped = fleet.warehouse.shipped.size() - before;
          print(fleet, () -> shipped + " shipped in a minute");
          return shipped;
        });
  }

  /** Sends orders before, during and after an outage. Returns the time of the recovery. */
  private static long suffer(Fleet fleet, Condition fault, Duration outage) throws Exception {
    fleet.sendFor(WARM_UP);
    fleet.await("the first orders are shipped", () -> fleet.open().isEmpty());
    fleet.warehouse.set(fault);
    fleet.sendFor(outage);
    fleet.warehouse.set(UP);
    long recovery = System.nanoTime();
    fleet.sendFor(WARM_UP);
    return recovery;
  }

  private static long deadLetters(Fleet fleet) throws Exception {
    return broker.count(fleet.deadLetterTopic());
  }

  private static String consumer(String property) {
    return "spring.kafka.consumer.properties." + property;
  }

  private static void print(Fleet fleet, Supplier<String> figures) {
    if (FULL) {
      System.out.printf("%-52s %s%n", fleet.name, figures.get());
    }
  }

  private Fleet fleet(String name) throws IOException {
    return fleet(name, new Warehouse(8, Duration.ofMillis(10)), 1);
  }

  private Fleet fleet(String name, Warehouse warehouse, int consumersOfReplica) {
    String topic = name.replace('_', '-');
    var fleet = new Fleet(topic, topic, broker, warehouse, Fleet.REPLICAS, consumersOfReplica);
    fleets.add(fleet);
    return fleet;
  }

  /** One application, whose calls take {@code work}. */
  private Fleet replica(String group, String topic, Duration work) throws IOException {
    var fleet = new Fleet(group, topic, broker, new Warehouse(8, work), 1, 1);
    fleets.add(fleet);
    return fleet;
  }

  private interface Start {
    void run() throws Exception;
  }

  /** Begins {@code start} at once, and {@code run} when all cells of the test have started. */
  private Future<Integer> cell(Start start, Callable<Integer> run) {
    started.register();
    Future<Integer> result =
        threads.submit(
            () -> {
              try {
                start.run();
              } finally {
                started.arriveAndAwaitAdvance();
              }
              return run.call();
            });
    checks.add(result::get);
    return result;
  }

  private void runCells() {
    started.arrive();
    assertAll(checks);
  }
}

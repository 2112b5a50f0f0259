package brama.integration;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.ClientBuilder;
import brama.client.LocalNode;
import brama.client.Status;
import java.time.Duration;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;

/** The cluster that all tests share. Each test has circuits of its own. */
final class Cluster {
  /** How long a test waits for a condition. It is shorter than the timeouts of the clients. */
  static final Duration WAIT_TIMEOUT = Duration.ofMinutes(2);

  static final int PORT = LocalNode.start();
  static final String ENDPOINT = "127.0.0.1:" + PORT;

  private static final BramaClient OPERATOR = client(ENDPOINT).build();

  private Cluster() {}

  /** Returns a builder for a client that a slow machine does not make decide alone. */
  static ClientBuilder client(String endpoint) {
    Duration longer = WAIT_TIMEOUT.multipliedBy(2);
    return BramaClient.builder()
        .variables(Map.of())
        .endpoints(endpoint)
        .flushAtExit(false)
        .timeout(longer)
        .acquireTimeout(longer)
        .unreachableAfter(longer);
  }

  /** Returns a circuit as an operator sees it. It must exist, or this registers it. */
  static Circuit circuit(String scope, String name) {
    return OPERATOR.circuitBuilder(name).scope(scope).build();
  }

  static Status status(String scope, String name) throws Exception {
    return circuit(scope, name).status().get(WAIT_TIMEOUT.toSeconds(), SECONDS);
  }

  /** Returns the JSON of the policy that holds for a circuit, without white space. */
  static String policy(String scope, String name) throws Exception {
    String path = "/v1/circuits/" + name + "/policy?scope=" + scope;
    return Http.get(PORT, path).replaceAll("\\s", "");
  }

  static void await(Object expected, Callable<?> actual) throws Exception {
    long deadline = System.nanoTime() + WAIT_TIMEOUT.toNanos();
    Object last = actual.call();
    while (!Objects.equals(expected, last) && System.nanoTime() - deadline < 0) {
      Thread.sleep(20);
      last = actual.call();
    }
    assertEquals(expected, last);
  }

  static void awaitPart(String part, Callable<String> text) throws Exception {
    await(
        part,
        () -> {
          String whole = text.call();
          return whole.contains(part) ? part : whole;
        });
  }
}

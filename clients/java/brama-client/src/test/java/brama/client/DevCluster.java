package brama.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.regex.Pattern;

/** A cluster of {@code brama dev}, whose program the variable {@code BRAMA_BIN} names. */
final class DevCluster implements AutoCloseable {
  final String endpoint;
  private final Process process;

  DevCluster() throws IOException {
    process =
        new ProcessBuilder(System.getenv("BRAMA_BIN"), "dev", "--free-ports", "--json")
            .redirectError(ProcessBuilder.Redirect.DISCARD)
            .start();
    String line = process.inputReader(UTF_8).readLine();
    endpoint =
        Pattern.compile("127\\.0\\.0\\.1:\\d+")
            .matcher(line)
            .results()
            .findFirst()
            .orElseThrow()
            .group();
  }

  /** A busy machine must not make the client decide offline. */
  ClientBuilder client() {
    Duration patience = Duration.ofSeconds(60);
    return BramaClient.builder()
        .variables(Map.of())
        .endpoints(endpoint)
        .timeout(patience)
        .acquireTimeout(patience)
        .unreachableAfter(patience);
  }

  @Override
  public void close() {
    process.destroy();
    process.onExit().join();
  }
}

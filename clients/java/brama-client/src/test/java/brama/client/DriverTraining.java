package brama.client;

import java.util.Map;

/** Makes the JVM load the classes that a {@link Driver} needs, for an archive of them. */
public final class DriverTraining {
  private static final String COMMANDS =
      """
      "op": "create", "acquire_timeout_ms": 20000, "unreachable_after_ms": 60000
      "op": "register", "policy": {"max_attempts": 2, "expiry_ms": 1}, "follow_deployment": true
      "op": "register", "policy": {"max_attempts": 2, "expiry_ms": 1, "failure_rate_threshold": 0.5}
      "op": "calls", "outcomes": "sff", "error": "http://a/b?token=c", "timeout_ms": 60000
      "op": "status"
      "op": "calls", "outcomes": "sss", "nested": true
      "op": "begin", "call": "1"
      "op": "health"
      "op": "hooks"
      "op": "flush"
      "op": "close", "timeout_ms": 20000
      """;

  private DriverTraining() {}

  public static void main(String[] arguments) {
    var driver = new Driver(Map.of("BRAMA_ENDPOINTS", "127.0.0.1:" + LocalNode.start()));
    COMMANDS
        .lines()
        .forEach(line -> driver.answer("{\"name\": {\"identifier\": \"a\"}, " + line + "}"));
  }
}

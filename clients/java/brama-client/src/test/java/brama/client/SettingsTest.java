package brama.client;

import static brama.client.internal.base.Clock.MILLI;
import static java.util.stream.Collectors.toSet;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import brama.client.internal.base.Json;
import brama.client.internal.transport.Credentials;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Options, variables and bad input. */
final class SettingsTest {
  private static ClientBuilder with(String... variables) {
    var map = new HashMap<>(Map.of("BRAMA_ENDPOINTS", "127.0.0.1:1"));
    Stream.of(variables)
        .map(text -> text.split("=", 2))
        .forEach(parts -> map.put("BRAMA_" + parts[0], parts[1]));
    return BramaClient.builder().variables(map);
  }

  @Test
  void invalidSettingsAreRefusedWithAHint(@TempDir Path folder) throws IOException {
    Path text = Files.writeString(folder.resolve("text"), "no PEM\nat all");
    Map<List<String>, String> hints =
        Map.of(
            List.of("ENDPOINTS="), "BRAMA_STANDALONE",
            List.of("ENDPOINTS=node"), "host:port",
            List.of("ENDPOINTS=node:70000"), "host:port",
            List.of("ENDPOINTS=node.invalid:1", "TOKEN=t"), "encrypted",
            List.of("TIMEOUT=5"), "500ms",
            List.of("STREAM=maybe"), "true or false",
            List.of("TOKEN_FILE=" + text), "one line",
            List.of("TOKEN_FILE=" + folder.resolve("none")), "none",
            List.of("CA=" + text), text.toString(),
            List.of("ENDPOINTS=https://localhost", "CERT=" + text), "pkcs8");
    hints.forEach(
        (variables, part) -> {
          var error =
              assertThrows(
                  IllegalArgumentException.class,
                  () -> with(variables.toArray(String[]::new)).assemble());
          assertTrue(error.getMessage().contains(part), error.getMessage());
        });
  }

  private static Set<String> followingOf(
      ClientBuilder builder, UnaryOperator<CircuitBuilder> options) {
    var unstarted = builder.stream(false).assemble();
    try (unstarted) {
      var gate = unstarted.runtime.gates.use(new CircuitName("", "a")).gate();
      options.apply(unstarted.circuitBuilder("a")).build();
      var fields = gate.get(() -> gate.registration.wanted(false, true)).object("register").map();
      return fields.keySet().stream().filter(key -> key.startsWith("follow")).collect(toSet());
    }
  }

  @Test
  void aDeclaredPolicyOfAStatedServiceFollowsByDefault() {
    UnaryOperator<CircuitBuilder> declare = circuit -> circuit.policy(Policy.empty());
    Supplier<ClientBuilder> named = () -> with("SERVICE=shop", "TIMEOUT=1ms");
    assertEquals(Set.of("follow_by_default"), followingOf(named.get(), declare));
    assertEquals(Set.of("follow"), followingOf(named.get().followDeployment(true), declare));
    assertEquals(Set.of(), followingOf(named.get().followDeployment(false), declare));
    assertEquals(
        Set.of(), followingOf(named.get(), each -> declare.apply(each).followDeployment(false)));
    assertEquals(Set.of(), followingOf(named.get(), each -> each));
    assertEquals(Set.of(), followingOf(with("TIMEOUT=1ms"), declare));
  }

  @Test
  void optionsWinOverVariables() {
    var settings =
        with("TOKEN_FILE=/none", "TIMEOUT=1m 500ms", "SERVICE=a")
            .token("t")
            .service("b")
            .endpoints("[::1]:2, http://localhost")
            .settings();
    assertEquals("t", new Credentials(settings).token());
    assertEquals("b", settings.service);
    assertEquals(60_500 * MILLI, settings.timeout);
    assertEquals("[[::1]:2, localhost:80]", settings.endpoints.toString());
  }

  @Test
  void invalidNamesAndPoliciesAreRefused() {
    try (BramaClient client = with().standalone(true).build()) {
      for (String name : List.of("", "a\nb", "\ud800", "ż".repeat(128))) {
        assertThrows(IllegalArgumentException.class, () -> client.circuit(name));
      }
    }
    assertThrows(IllegalArgumentException.class, () -> Policy.empty().failureRateThreshold(50));
    assertThrows(IllegalArgumentException.class, () -> Policy.empty().rampMin(Double.NaN));
  }

  @Test
  void jsonKeepsTextsAndRefusesDamage() {
    String text = "\"\\\n\u0000 żółw 🐢";
    assertEquals(text, Json.parse(Json.write(Json.of("a", text))).text("a"));
    for (String damaged :
        List.of(
            "",
            "[]",
            "{",
            "{\"a\":}",
            "{\"a\":1 \"b\":2}",
            "{\"a\":\"\\u12\"}",
            "{} x",
            "{\"a\":" + "[".repeat(100_000))) {
      assertThrows(IllegalArgumentException.class, () -> Json.parse(damaged), damaged);
    }
  }
}

import static java.nio.charset.StandardCharsets.UTF_8;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Policy;
import brama.client.RejectedException;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;

/** Answers the requests of the judge. ../README.md specifies them. */
public final class SdkDriver {
  private record Target(String library, String url, Duration timeout) {}

  private final Map<String, Circuit> circuits = new HashMap<>();
  private final Map<Target, Libraries.Caller> callers = new HashMap<>();
  private final Databases databases = new Databases();
  private final BramaClient client = BramaClient.create();

  private SdkDriver() {}

  public static void main(String[] arguments) throws IOException {
    var driver = new SdkDriver();
    var json = new ObjectMapper();
    var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      System.out.println(json.writeValueAsString(driver.answer(json.readTree(line))));
    }
    System.exit(0); // The libraries have threads that are no daemons.
  }

  private Map<String, ?> answer(JsonNode request) {
    return switch (request.path("op").asText()) {
      case "libraries" -> Map.of("apis", apis(), "streams", Libraries.STREAMS);
      case "register" -> register(request.path("circuit").asText());
      case "call" -> call(request);
      case "flush" ->
          client.flush(Duration.ofSeconds(30)) ? Map.of() : Map.of("error", "no node answers");
      default -> Map.of("error", "there is no such request");
    };
  }

  private static Map<String, String> apis() {
    var all = new HashMap<>(Libraries.APIS);
    all.putAll(Databases.APIS);
    return all;
  }

  private Map<String, ?> register(String name) {
    Circuit circuit = client.circuitBuilder(name).policy(Policy.empty().adaptive(true)).build();
    circuit.register().join();
    circuits.put(name, circuit);
    return Map.of();
  }

  private Map<String, ?> call(JsonNode request) {
    String url = request.path("url").asText();
    if (!url.matches("(http://|(postgres|redis)://[\\w:.-]+@)127\\.0\\.0\\.1:\\d+(/.*)?")) {
      return Map.of("error", "the URL must have the host 127.0.0.1");
    }
    Duration timeout = Duration.ofMillis(request.path("timeout_ms").asLong());
    String library = request.path("library").asText();
    Libraries.Caller caller =
        Databases.APIS.containsKey(library)
            ? databases.caller(request)
            : callers.computeIfAbsent(
                new Target(library, url, timeout),
                target -> Libraries.create(target.library(), url, timeout));
    Circuit circuit = circuits.get(request.path("circuit").asText());
    try {
      Object result = circuit.call(() -> caller.call(request.path("stream").asBoolean()));
      return result instanceof HttpResponse<?> response && response.statusCode() >= 400
          ? Map.of("result", "error", "text", "HTTP status " + response.statusCode())
          : Map.of("result", "ok");
    } catch (RejectedException rejected) {
      return Map.of("result", "rejected");
    } catch (Exception error) {
      return Map.of("result", "error", "text", error.toString());
    }
  }
}

import brama.client.BramaClient;
import com.google.gson.FieldNamingPolicy;
import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import com.google.gson.annotations.SerializedName;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;

/** Obeys the commands of the comparison's runner. See ../README.md. */
public final class Program {
  private static final Gson JSON =
      new GsonBuilder()
          .setFieldNamingPolicy(FieldNamingPolicy.LOWER_CASE_WITH_UNDERSCORES)
          .create();

  private final Map<String, BramaClient> clients = new ConcurrentHashMap<>();
  private final Map<String, Guard> guards = new ConcurrentHashMap<>();
  private final Map<String, Caller> callers = new ConcurrentHashMap<>();
  private final Executor pool = Executors.newCachedThreadPool();

  /** Has the fields of all commands. */
  record Command(
      @SerializedName("do") String action,
      long id,
      String client,
      String endpoint,
      String circuit,
      String way,
      boolean adaptive,
      int maxAttempts,
      Long timeoutMs,
      long expiryMs,
      List<String> calls,
      String work,
      String error,
      Long limitMs,
      boolean nested,
      boolean group) {}

  public static void main(String[] arguments) {
    print(Map.of("event", "ways", "ways", Guard.WAYS, "errors", Shapes.names()));
    var program = new Program();
    new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8))
        .lines()
        .forEach(line -> program.obey(JSON.fromJson(line, Command.class)));
    Runtime.getRuntime().halt(0);
  }

  static void print(Map<String, ?> event) {
    System.out.println(JSON.toJson(event));
  }

  private void obey(Command command) {
    switch (command.action()) {
      case "call" -> {
        Guard guard = guards.get(command.circuit());
        command.calls().forEach(name -> callers.put(name, new Caller(name, guard, command)));
        List<Caller> all = command.calls().stream().map(callers::get).toList();
        all.forEach(caller -> caller.start(command.group() ? all : List.of()));
      }
      case "release" -> command.calls().forEach(name -> pool.execute(callers.get(name)::release));
      case "feed" -> command.calls().forEach(name -> callers.get(name).feed());
      case "cancel" -> command.calls().forEach(name -> pool.execute(callers.get(name)::cancel));
      default -> pool.execute(() -> answer(command));
    }
  }

  private void answer(Command command) {
    var done = new HashMap<String, Object>(Map.of("event", "done", "id", command.id()));
    try {
      switch (command.action()) {
        case "connect" -> clients.put(command.client(), connect(command.endpoint()));
        case "declare" ->
            guards.put(command.circuit(), new Guard(clients.get(command.client()), command));
        case "open" -> guards.get(command.circuit()).open(Duration.ofMillis(command.expiryMs()));
        case "state" -> done.put("state", nameOf(guards.get(command.circuit()).state()));
        case "flush" -> clients.get(command.client()).flush();
        case "close" -> close(clients.remove(command.client()));
        case "ping" -> {}
        default -> throw new IllegalArgumentException(command.action());
      }
    } catch (RuntimeException error) {
      done.put("error", error.toString());
    }
    print(done);
  }

  private static BramaClient connect(String endpoint) {
    var builder = BramaClient.builder();
    builder.onCall((circuit, outcome, took) -> count(circuit.identifier(), nameOf(outcome)));
    return (endpoint == null ? builder.standalone(true) : builder.endpoints(endpoint)).build();
  }

  private static void count(String circuit, String outcome) {
    print(Map.of("event", "counted", "circuit", circuit, "outcome", outcome));
  }

  private void close(BramaClient client) {
    client.close();
    guards.values().removeIf(guard -> guard.client == client);
    callers.values().removeIf(caller -> caller.guard.client == client);
  }

  private static String nameOf(Enum<?> value) {
    return value.name().toLowerCase(Locale.ROOT);
  }
}

package brama.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import brama.client.internal.base.Json;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/** The driver of this client. tests/conformance/README.md specifies its commands. */
public final class Driver {
  private final Map<String, Call> calls = new HashMap<>();
  private final Set<CircuitName> declared = new HashSet<>();
  private final List<String> events = new CopyOnWriteArrayList<>();
  private final List<Boolean> connectivity = new CopyOnWriteArrayList<>();
  private final Map<String, Long> hooks = new ConcurrentHashMap<>();
  private final Map<String, String> variables;
  private BramaClient client;
  private long admitted;
  private long rejected;
  private String message = "";

  Driver(Map<String, String> variables) {
    this.variables = new HashMap<>(variables);
    // The scenarios look for the text of `error`.
    this.variables.putIfAbsent("BRAMA_REASONS", "text");
  }

  public static void main(String[] arguments) throws IOException {
    var driver = new Driver(System.getenv());
    var in = new BufferedReader(new InputStreamReader(System.in, UTF_8));
    var out = new PrintStream(System.out, true, UTF_8);
    for (String line = in.readLine(); line != null; line = in.readLine()) {
      out.println(driver.answer(line));
    }
  }

  String answer(String line) {
    try {
      return Json.write(run(Json.parse(line)));
    } catch (IllegalArgumentException | ClusterException | CompletionException error) {
      return Json.write(Json.of("error", error.getMessage()));
    }
  }

  private Json run(Json command) {
    Json answer = Json.of();
    switch (command.text("op", "")) {
      case "features" ->
          answer.put(
              "features",
              List.of(
                  "http",
                  "standalone",
                  "never_fails",
                  "ages_outcomes",
                  "causes",
                  "fan_out",
                  "inside",
                  "responses",
                  "abandoned",
                  "default_follow",
                  "wrong_requests"));
      case "create" -> create(command);
      case "register" -> register(command);
      case "calls" -> answer = makeCalls(command);
      case "fan_out" -> answer = fanOut(command);
      case "begin" -> answer = begin(command);
      case "item" -> calls.get(command.text("call")).item();
      case "end" -> end(command);
      case "ready_in" -> answer.put("ready_in_ms", circuit(command).build().readyIn().toMillis());
      case "wait_ready" -> answer.put("ready", waitReady(command));
      case "flush" ->
          answer.put("error", client.flush() ? null : "not all outcomes are acknowledged");
      case "status" -> {
        Status status = circuit(command).build().status().join();
        answer =
            Json.of("state", Json.nameOf(status.state()), "failure_count", status.failureCount());
      }
      case "subscribe" ->
          client.subscribe(EventFilter.of(command.name()), event -> events.add(event.type()));
      case "events" -> answer.put("events", events);
      case "health" -> {
        Health health = client.health();
        answer = Json.of("connected", health.connected(), "dropped", health.dropped());
        answer.map().put("last_error", health.lastError());
      }
      case "hooks" -> {
        for (Outcome outcome : Outcome.values()) {
          answer.put(Json.nameOf(outcome), hooks.getOrDefault(Json.nameOf(outcome), 0L));
        }
        answer.put("connectivity", connectivity);
      }
      case "close" -> client.close(time(command, "timeout_ms"));
      default -> throw new IllegalStateException("there is no such command: " + command);
    }
    return answer;
  }

  private void create(Json command) {
    ClientBuilder builder =
        BramaClient.builder().variables(variables).timeout(Duration.ofSeconds(30));
    builder.onUnreachable(command.choice("on_unreachable", ClientBuilder.Unreachable.LOCAL));
    builder.onCall(
        (circuit, outcome, duration) -> hooks.merge(Json.nameOf(outcome), 1L, Long::sum));
    builder.onConnectivity(connectivity::add);
    for (String field : command.map().keySet()) {
      switch (field) {
        case "standalone" -> builder.standalone(command.is(field));
        case "report_interval_ms" -> builder.reportInterval(time(command, field));
        case "acquire_timeout_ms" -> builder.acquireTimeout(time(command, field));
        case "unreachable_after_ms" -> builder.unreachableAfter(time(command, field));
        case "drop_limit_ms" -> builder.dropLimit(time(command, field));
        default -> {}
      }
    }
    client = builder.build();
  }

  private void register(Json command) {
    Json options = command.object("policy");
    Policy policy = Policy.empty();
    for (String field : options.map().keySet()) {
      policy =
          switch (field) {
            case "max_attempts" -> policy.maxAttempts(options.integer(field, 0));
            case "expiry_ms" -> policy.expiry(time(options, field));
            case "failure_rate_threshold" -> policy.failureRateThreshold(options.number(field, 0));
            case "initial_expiry_ms" -> policy.initialExpiry(time(options, field));
            case "max_expiry_ms" -> policy.maxExpiry(time(options, field));
            case "half_open_successes" -> policy.halfOpenSuccesses((int) options.integer(field, 0));
            case "adaptive" -> policy.adaptive(options.is(field));
            default -> throw new IllegalStateException("there is no option " + field);
          };
    }
    boolean follows = command.is("follow_deployment");
    CircuitBuilder builder = circuit(command);
    if (command.has("follow_deployment")) {
      builder.followDeployment(follows);
    }
    Circuit circuit =
        (options.map().isEmpty() && !follows ? builder : builder.policy(policy)).build();
    // As in most programs, the background registers a policy that no cluster refuses.
    if (!declared.add(command.name()) || options.has("max_expiry_ms")) {
      circuit.register().join();
    }
  }

  private Json makeCalls(Json command) {
    Circuit plain = circuit(command).build();
    Circuit circuit =
        command.has("timeout_ms") ? plain.withTimeout(time(command, "timeout_ms")) : plain;
    admitted = 0;
    rejected = 0;
    message = "";
    Runnable all =
        () ->
            command
                .text("outcomes", "")
                .chars()
                .forEach(letter -> call(circuit, command, letter == 'f', command.is("nested")));
    if (command.is("inside")) {
      guard(plain, all::run);
    } else {
      all.run();
    }
    return Json.of("admitted", admitted, "rejected", rejected, "message", message);
  }

  private Json fanOut(Json command) {
    Circuit circuit = circuit(command).timeout(time(command, "timeout_ms")).build();
    var begun = new AtomicLong();
    var succeeded = new AtomicLong();
    Circuit.Work<Long, InterruptedException> work =
        () -> {
          begun.incrementAndGet();
          Thread.sleep(command.integer("takes_ms", 0));
          return succeeded.incrementAndGet();
        };
    FanOut.run((int) command.integer("count", 0), () -> circuit.call(work));
    return Json.of("admitted", begun.get(), "succeeded", succeeded.get());
  }

  private boolean call(Circuit circuit, Json command, boolean fails, boolean nests) {
    return guard(
        circuit,
        () -> {
          TimeUnit.MILLISECONDS.sleep(command.integer("takes_ms", 0));
          if ((nests && !call(circuit, command, fails, false)) || fails) {
            throw new IOException(command.text("error", ""));
          }
        });
  }

  private boolean guard(Circuit circuit, Circuit.Action<Exception> work) {
    try {
      circuit.run(
          () -> {
            admitted++;
            work.run();
          });
      return true;
    } catch (RejectedException rejection) {
      rejected++;
      message = rejection.getMessage();
      return false;
    } catch (Exception failure) {
      return false;
    }
  }

  private boolean waitReady(Json command) {
    try {
      return circuit(command).build().waitReady(time(command, "timeout_ms"));
    } catch (InterruptedException interrupt) {
      throw new IllegalStateException("nothing interrupts the driver", interrupt);
    }
  }

  private Json begin(Json command) {
    Circuit circuit = circuit(command).build();
    Json answer = Json.of("admitted", true);
    try {
      // Each call has a thread of its own, or a rejection would count as one inside an open probe.
      var call = CompletableFuture.supplyAsync(circuit::acquire, task -> new Thread(task).start());
      calls.put(command.text("call"), call.join());
    } catch (CompletionException error) {
      if (!(error.getCause() instanceof RejectedException rejected)) {
        throw error;
      }
      Rejection rejection = rejected.rejection();
      answer.put("admitted", false).map().put("shedding_cause", rejected.sheddingCause());
      answer.map().put("reason", rejection.reason());
      answer
          .map()
          .put(
              "retry_after_ms",
              rejection.retryAfter() == null ? null : rejection.retryAfter().toMillis());
    }
    return answer;
  }

  private void end(Json command) {
    Call call = calls.remove(command.text("call"));
    Duration wait = command.has("retry_after_ms") ? time(command, "retry_after_ms") : null;
    int status = (int) command.integer("status", 0);
    switch (command.text("outcome", "")) {
      case "success" -> call.succeed();
      case "failure" -> {
        if (command.has("status")) {
          call.endWith(new StatusException(status));
        } else {
          call.fail(new Failure(command.text("reason", ""), command.text("class"), wait));
        }
      }
      case "response" -> call.endWithResult(new CannedResponse(status, Map.of()));
      case "cancelled" -> call.close();
      default -> call.ignore();
    }
  }

  private CircuitBuilder circuit(Json command) {
    return client.circuitBuilder(command.name().identifier()).scope(command.name().scope());
  }

  private static Duration time(Json json, String field) {
    return Duration.ofMillis(json.integer(field, 0));
  }

  /** Has the getter of Spring's and of the AWS SDK's errors. */
  @SuppressWarnings("serial")
  private static final class StatusException extends RuntimeException {
    private final int statusCode;

    StatusException(int statusCode) {
      this.statusCode = statusCode;
    }

    public int getStatusCode() {
      return statusCode;
    }
  }
}

import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.LinkedBlockingQueue;

/** The work of one call. It is public so that the client can call the getters of its error. */
public final class Work {
  private final String call;
  private final String kind;
  private final String shape;
  private final CompletableFuture<Void> gate = new CompletableFuture<>();

  /** The last message is false. */
  private final BlockingQueue<Boolean> messages = new LinkedBlockingQueue<>();

  private volatile Exception raised;

  Work(String call, String kind, String shape) {
    this.call = call;
    this.kind = kind;
    this.shape = shape;
  }

  void release() {
    gate.complete(null);
    messages.add(false);
  }

  void feed() {
    messages.add(true);
  }

  boolean hasRaised(Throwable error) {
    return error == raised;
  }

  /** Does the work in this thread. */
  Object run() throws Exception {
    if (kind.equals("later")) {
      return start();
    }
    Program.print(Map.of("event", "began", "call", call));
    if (kind.equals("cleanup")) {
      gate.join(); // Like the `close` of a socket, this ignores interrupts.
      return result();
    }
    try {
      while (kind.equals("progress") && messages.take()) {}
      gate.get();
    } catch (InterruptedException error) {
      throw effect("cancelled", error);
    }
    return result();
  }

  /** Does the work without a thread. */
  CompletableFuture<Object> start() {
    Program.print(Map.of("event", "began", "call", call));
    CompletableFuture<Object> result = gate.thenApply(open -> resultOfStage());
    result.exceptionally(error -> result.isCancelled() ? effect("cancelled", null) : null);
    // The cancellation of a later stage does not reach the clean-up.
    return kind.equals("cleanup") ? result.copy() : result;
  }

  private Object resultOfStage() {
    try {
      return result();
    } catch (Exception error) {
      throw new CompletionException(error);
    }
  }

  private Object raise() throws Exception {
    Object made = Shapes.make(shape, name -> effect(name, null));
    if (made instanceof Exception error) {
      raised = error;
      throw error;
    }
    return made;
  }

  private Object result() throws Exception {
    return switch (kind) {
      case "raises" -> raise();
      case "fails", "later" -> throw new WorkError();
      case "getters" -> throw new GetterError();
      default -> "value";
    };
  }

  private <T> T effect(String name, T value) {
    Program.print(Map.of("event", "effect", "call", call, "name", name));
    return value;
  }

  /** An error without facts. */
  public static final class WorkError extends RuntimeException {}

  /** An error whose getters have effects, as if they read a stream. */
  public final class GetterError extends RuntimeException {
    public int getStatusCode() {
      return effect("status", 503);
    }

    public String getCode() {
      return effect("code", "Busy");
    }

    public Map<String, List<String>> getHeaders() {
      return effect("headers", Map.of());
    }

    public Object getDetails() {
      return effect("details", Map.of());
    }

    public Object getData() {
      return effect("data", Map.of());
    }

    public Object getBody() {
      return effect("body", Map.of());
    }

    public Object getResponse() {
      return effect("response", Map.of());
    }
  }
}

import static java.util.Map.entry;

import jakarta.ws.rs.core.Response;
import java.net.ConnectException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.stream.Stream;
import reactor.core.Exceptions;

/** The values of the dimension `error`. It is public so that the client can call the getters. */
public final class Shapes {
  private static final String RETURNED_RESPONSE = "returned-response";
  private static final Map<String, Supplier<Exception>> ERRORS =
      Map.ofEntries(
          entry("plain", () -> new ServiceError(null)),
          entry("status-404", () -> status(404)),
          entry("status-429", () -> new ApiError(429, null, Map.of("Retry-After", List.of("30")))),
          entry("status-503", () -> status(503)),
          entry("status-with-code", () -> new ApiError(402, "card_declined", Map.of())),
          entry("wrapped-404", () -> new OwnStatus(502, status(404))),
          entry("wrapped-503", () -> new OwnStatus(404, status(503))),
          entry("suppressed-cleanup", () -> suppressing(status(404), refused())),
          entry("group-of-404", () -> Exceptions.multiple(status(404), status(404))),
          entry("group-with-failure", () -> Exceptions.multiple(status(404), refused())),
          entry("sqlstate-constraint", () -> new ServiceError(new SQLException("failed", "23505"))),
          entry("sqlstate-of-connection", () -> new SQLTransientConnectionException("", "22023")),
          entry("mysql-number", () -> new SQLException("failed", "HY000", 1364)),
          entry("timeout", () -> new ServiceError(new SocketTimeoutException("Read timed out"))),
          entry("refused", Shapes::refused),
          entry("unknown-host", () -> new UnknownHostException("users")));

  private Shapes() {}

  static List<String> names() {
    return Stream.concat(ERRORS.keySet().stream(), Stream.of(RETURNED_RESPONSE)).toList();
  }

  /** The work throws an exception, and returns anything else. */
  static Object make(String name, Consumer<String> effect) {
    return name.equals(RETURNED_RESPONSE) ? new GetterResponse(effect) : ERRORS.get(name).get();
  }

  private static Exception status(int status) {
    return new ApiError(status, null, Map.of());
  }

  private static Exception refused() {
    return new ConnectException("Connection refused");
  }

  private static Exception suppressing(Exception error, Exception ofCleanup) {
    error.addSuppressed(ofCleanup);
    return error;
  }

  /** The answer of a dependency, as an SDK has it. */
  public static final class ApiError extends RuntimeException {
    private final int statusCode;
    private final String code;
    private final Map<String, List<String>> headers;

    ApiError(int statusCode, String code, Map<String, List<String>> headers) {
      super("the server answers " + statusCode);
      this.statusCode = statusCode;
      this.code = code;
      this.headers = headers;
    }

    public int getStatusCode() {
      return statusCode;
    }

    public String getCode() {
      return code;
    }

    public Map<String, List<String>> getHeaders() {
      return headers;
    }
  }

  /** The program's answer to its own user. */
  public static final class OwnStatus extends RuntimeException {
    private final int statusCode;

    OwnStatus(int statusCode, Exception cause) {
      super("the request has failed", cause);
      this.statusCode = statusCode;
    }

    public int getStatusCode() {
      return statusCode;
    }
  }

  /** An error without facts of its own. */
  public static final class ServiceError extends RuntimeException {
    ServiceError(Exception cause) {
      super("failed", cause);
    }
  }

  /** A response whose getters have effects, like a mock or one that waits for the answer. */
  public static final class GetterResponse extends Response {
    private final Consumer<String> effect;

    GetterResponse(Consumer<String> effect) {
      this.effect = effect;
    }

    @Override
    public int getStatus() {
      effect.accept("status");
      return 503;
    }

    @Override
    public Object getHeaders() {
      effect.accept("headers");
      return Map.of();
    }

    @Override
    public String toString() {
      return "value";
    }
  }
}

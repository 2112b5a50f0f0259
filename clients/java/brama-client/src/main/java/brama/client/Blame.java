package brama.client;

import static java.util.Objects.requireNonNullElse;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.SocketException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Whom an error is about. The client has no dependencies, so it knows the errors of libraries by
 * their names. No method throws, whatever the methods of an error do.
 */
enum Blame {
  DEPENDENCY,
  TIMEOUT,
  CANCELLED,
  /** A mistake of the caller, trouble in its process, or a rejection by a circuit. */
  CALLER;

  private static final int MAX_CAUSES = 16;
  private static final Pattern GRPC_CODE = Pattern.compile("^[A-Z_]+");
  private static final Pattern REQUEST_BUILDERS =
      Pattern.compile(
          "jdk\\.internal\\.net\\.http\\.HttpRequestBuilderImpl|java\\.net\\.URI|okhttp3\\.(Headers|Request|HttpUrl).*");
  private static final Pattern OF_THE_CALLER =
      Pattern.compile(
          ".*\\.(CallNotPermittedException|BulkheadFullException|RequestNotPermitted"
              + "|Connection(Request|Pool)TimeoutException|PoolAcquire\\w+|RejectedExecutionException"
              + "|URISyntaxException|MalformedURLException|RejectedException|VirtualMachineError)");
  private static final ClassValue<Blame> BY_TYPE =
      new ClassValue<>() {
        @Override
        protected Blame computeValue(Class<?> type) {
          String name = type.getName();
          if (OF_THE_CALLER.matcher(name).matches()) {
            return CALLER;
          } else if (name.substring(name.lastIndexOf('.') + 1).matches("[^$]*Timed?[oO]ut[^$]*")) {
            return TIMEOUT;
          } else if (name.matches(
              "java\\..*\\.(Interrupted(IO)?|Cancellation|ClosedByInterrupt)Exception")) {
            return CANCELLED;
          }
          return type.getSuperclass() == null ? DEPENDENCY : get(type.getSuperclass());
        }
      };

  /** Returns the first verdict among the error and its causes. */
  static Blame of(Throwable error) {
    for (Throwable cause : causes(error)) {
      Blame blame = ofOne(cause);
      if (blame != DEPENDENCY) {
        return blame;
      }
    }
    return DEPENDENCY;
  }

  private static Blame ofOne(Throwable error) {
    String code = grpcCode(error);
    if (code != null) {
      return code.equals("DEADLINE_EXCEEDED")
          ? TIMEOUT
          : code.equals("CANCELLED") ? CANCELLED : DEPENDENCY;
    } else if (error instanceof IllegalArgumentException && isFromRequestBuilder(error)) {
      return CALLER;
    } else if (error instanceof InterruptedIOException && "timeout".equals(messageOf(error))) {
      return TIMEOUT; // OkHttp
    } else if (error instanceof IOException && "Canceled".equals(messageOf(error))) {
      return CANCELLED; // OkHttp
    } else if (error instanceof SocketException && "Closed by interrupt".equals(messageOf(error))) {
      return CANCELLED; // a virtual thread
    }
    return BY_TYPE.get(error.getClass());
  }

  static List<Throwable> causes(Throwable error) {
    var causes = new ArrayList<Throwable>();
    for (Throwable cause = error;
        cause != null && causes.size() < MAX_CAUSES;
        cause = attempt(cause::getCause)) {
      causes.add(cause);
    }
    return causes;
  }

  /** Returns the error without the wrappers of futures. */
  static Throwable unwrap(Throwable error) {
    for (Throwable cause : causes(error)) {
      if (!(cause instanceof CompletionException || cause instanceof ExecutionException)) {
        return cause;
      }
    }
    return error;
  }

  static String typeOf(Throwable error) {
    String name = error.getClass().getName();
    return name.substring(name.lastIndexOf('.') + 1);
  }

  static String classOf(Throwable error) {
    return requireNonNullElse(grpcCode(error), typeOf(error));
  }

  static String textOf(Throwable error) {
    String message = messageOf(error);
    return message.isEmpty() ? typeOf(error) : typeOf(error) + ": " + message.stripLeading();
  }

  private static String messageOf(Throwable error) {
    return requireNonNullElse(attempt(error::getMessage), "");
  }

  private static @Nullable String grpcCode(Throwable error) {
    if (!error.getClass().getName().startsWith("io.grpc.Status")) {
      return null;
    }
    Matcher code = GRPC_CODE.matcher(messageOf(error));
    return code.find() ? code.group() : null;
  }

  private static boolean isFromRequestBuilder(Throwable error) {
    StackTraceElement[] frames = attempt(error::getStackTrace);
    return frames != null
        && Stream.of(frames)
            .limit(5)
            .anyMatch(frame -> REQUEST_BUILDERS.matcher(frame.getClassName()).matches());
  }

  private static <T> @Nullable T attempt(Supplier<@Nullable T> method) {
    try {
      return method.get();
    } catch (Throwable broken) {
      return null;
    }
  }
}

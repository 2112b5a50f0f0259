package brama.client;

import static java.util.Objects.requireNonNullElse;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.SocketException;
import java.util.List;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.function.Predicate;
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
  private static final Pattern GRPC_CODE = Pattern.compile("^[A-Z_]{1,64}");
  private static final Pattern REQUEST_BUILDERS =
      Pattern.compile(
          "jdk\\.internal\\.net\\.http\\.HttpRequestBuilderImpl|java\\.net\\.URI|okhttp3\\.(Headers|Request|HttpUrl).*");
  private static final Pattern OF_THE_CALLER =
      Pattern.compile(
          ".*\\.(CallNotPermittedException|Bulkhead(Full)?Exception|RequestNotPermitted"
              + "|CircuitBreakerOpenException|failsafe\\.RateLimitExceededException"
              + "|Connection(Request|Pool)TimeoutException|PoolAcquire\\w+|RejectedExecutionException"
              + "|URISyntaxException|MalformedURLException|RejectedException|VirtualMachineError)");
  private static final Pattern CANCELLATIONS =
      Pattern.compile("java\\..*\\.(Interrupted(IO)?|Cancellation|ClosedByInterrupt)Exception");
  private static final List<Blame> ALL = List.of(values());

  // A value of a type of this library would keep its class loader alive after a redeployment.
  private static final ClassValue<Integer> BY_TYPE =
      new ClassValue<>() {
        @Override
        protected Integer computeValue(Class<?> type) {
          String name = type.getName();
          Blame blame = DEPENDENCY;
          if (OF_THE_CALLER.matcher(name).matches()) {
            blame = CALLER;
          } else if (NAMES.get(type).matches("[^$]*Timed?[oO]ut[^$]*")) {
            blame = TIMEOUT;
          } else if (CANCELLATIONS.matcher(name).matches()) {
            blame = CANCELLED;
          }
          Class<?> parent = type.getSuperclass();
          return blame != DEPENDENCY || parent == null ? ALL.indexOf(blame) : get(parent);
        }
      };
  private static final ClassValue<String> NAMES =
      new ClassValue<>() {
        @Override
        protected String computeValue(Class<?> type) {
          return Reasons.className(type.getName().replaceFirst(".*\\.", ""));
        }
      };

  /** Returns the first verdict among the error and its causes. */
  static Blame of(Throwable error) {
    Throwable cause = find(error, each -> ofOne(each) != DEPENDENCY);
    return cause == null ? DEPENDENCY : ofOne(cause);
  }

  private static Blame ofOne(Throwable error) {
    String code = grpcCode(error);
    if (code != null) {
      return code.equals("DEADLINE_EXCEEDED")
          ? TIMEOUT
          : code.equals("CANCELLED") ? CANCELLED : DEPENDENCY;
    } else if (error instanceof IllegalArgumentException && isFromRequestBuilder(error)) {
      return CALLER;
    } else if (error.getCause() == null && isFromHikari(error)) {
      return CALLER; // With a cause, the pool cannot connect.
    } else if (error instanceof InterruptedIOException && "timeout".equals(messageOf(error))) {
      return TIMEOUT; // OkHttp
    } else if (error instanceof IOException && "Canceled".equals(messageOf(error))) {
      return CANCELLED; // OkHttp
    } else if (error instanceof SocketException && "Closed by interrupt".equals(messageOf(error))) {
      return CANCELLED; // a virtual thread
    }
    return ALL.get(BY_TYPE.get(error.getClass()));
  }

  /** Returns the first match among the error and its causes. */
  static @Nullable Throwable find(Throwable error, Predicate<Throwable> wanted) {
    try {
      Throwable cause = error;
      for (int i = 0; cause != null && i < MAX_CAUSES; i++, cause = cause.getCause()) {
        if (wanted.test(cause)) {
          return cause;
        }
      }
      return null;
    } catch (Throwable broken) {
      return null;
    }
  }

  /** Returns the error without the wrappers of futures. */
  static Throwable unwrap(Throwable error) {
    return isWrapper(error)
        ? requireNonNullElse(find(error, each -> !isWrapper(each)), error)
        : error;
  }

  private static boolean isWrapper(Throwable error) {
    return error instanceof CompletionException || error instanceof ExecutionException;
  }

  static String typeOf(Throwable error) {
    return NAMES.get(error.getClass());
  }

  static String classOf(Throwable error) {
    return requireNonNullElse(grpcCode(error), typeOf(error));
  }

  /** Returns the type and the message, without secrets. */
  static String textOf(Throwable error) {
    return new Cause(typeOf(error), messageOf(error), "", null).reason();
  }

  static String messageOf(Throwable error) {
    try {
      return requireNonNullElse(error.getMessage(), "");
    } catch (Throwable broken) {
      return "";
    }
  }

  private static @Nullable String grpcCode(Throwable error) {
    if (!error.getClass().getName().startsWith("io.grpc.Status")) {
      return null;
    }
    Matcher code = GRPC_CODE.matcher(messageOf(error));
    return code.find() ? code.group() : null;
  }

  private static boolean isFromHikari(Throwable error) {
    return typeOf(error).equals("SQLTransientConnectionException")
        && messageOf(error).contains("Connection is not available");
  }

  private static boolean isFromRequestBuilder(Throwable error) {
    return Stream.of(error.getStackTrace())
        .limit(5)
        .anyMatch(frame -> REQUEST_BUILDERS.matcher(frame.getClassName()).matches());
  }
}

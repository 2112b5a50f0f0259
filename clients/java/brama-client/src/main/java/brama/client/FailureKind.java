package brama.client;

import static java.util.Objects.requireNonNullElse;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.MalformedURLException;
import java.net.SocketException;
import java.net.URISyntaxException;
import java.util.List;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Whom an error is about. The client has no dependencies, so it knows the errors of libraries by
 * their names. No method throws, whatever the methods of an error do.
 */
enum FailureKind {
  DEPENDENCY,
  TIMEOUT,
  CANCELLED,
  /** A mistake of the caller, trouble in its process, or a rejection by a circuit. */
  CALLER;

  static final int MAX_CAUSES = 16;

  private static final Pattern REQUEST_BUILDERS =
      Pattern.compile(
          "^(jdk\\.internal\\.net\\.http\\.HttpRequestBuilderImpl |java\\.net\\.URI |okhttp3\\.(Headers|Request|HttpUrl))");
  private static final Pattern OF_THE_CALLER =
      Pattern.compile(
          ".*\\.(CallNotPermittedException|Bulkhead(Full)?Exception|RequestNotPermitted"
              + "|CircuitBreakerOpenException|failsafe\\.RateLimitExceededException"
              + "|PoolAcquirePendingLimitException|RejectedExecutionException"
              + "|VirtualMachineError)|(.*\\.)?brama\\.client\\.RejectedException");

  private static final Pattern OF_THE_NETWORK =
      Pattern.compile(
          ".*[.$](Socket|UnknownHost|UnresolvedAddress|SSL|EOF|ClosedChannel|NativeIo"
              + "|NoHttpResponse|PrematureClose|ConnectionClosed|StreamReset"
              + "|JedisConnection|RedisConnection|MongoSocket)Exception");
  private static final Pattern CANCELLATIONS =
      Pattern.compile("java\\..*\\.(Interrupted(IO)?|Cancellation|ClosedByInterrupt)Exception");
  private static final List<FailureKind> ALL = List.of(values());

  // A value of a type of this library would keep its class loader alive after a redeployment.
  private static final ClassValue<Integer> BY_TYPE =
      new ClassValue<>() {
        @Override
        protected Integer computeValue(Class<?> type) {
          String name = type.getName();
          FailureKind kind = DEPENDENCY;
          if (OF_THE_CALLER.matcher(name).matches()) {
            kind = CALLER;
          } else if (NAMES.get(type).matches("[^$]*Timed?[oO]ut[^$]*")) {
            kind = TIMEOUT;
          } else if (CANCELLATIONS.matcher(name).matches()) {
            kind = CANCELLED;
          }
          Class<?> parent = type.getSuperclass();
          return kind != DEPENDENCY || parent == null ? ALL.indexOf(kind) : get(parent);
        }
      };
  private static final ClassValue<String> NAMES =
      new ClassValue<>() {
        @Override
        protected String computeValue(Class<?> type) {
          return Reason.className(type.getName().replaceFirst(".*\\.", ""));
        }
      };

  private static final ClassValue<Boolean> IS_OF_NETWORK =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          return OF_THE_NETWORK.matcher(type.getName()).matches()
              || (type.getSuperclass() != null && get(type.getSuperclass()));
        }
      };

  static FailureKind of(Throwable error) {
    return of(error, false);
  }

  /**
   * Returns the first verdict among the error and its causes. A silent server fills a pool too, so
   * only {@code othersSucceeded} during the call excuses the timeout of a pool.
   */
  static FailureKind of(Throwable error, boolean othersSucceeded) {
    Throwable cause = find(error, each -> ofOne(each, othersSucceeded) != DEPENDENCY);
    return cause == null ? DEPENDENCY : ofOne(cause, othersSucceeded);
  }

  private static FailureKind ofOne(Throwable error, boolean othersSucceeded) {
    if (Grpc.codeOf(error) != null) {
      return isTimeout(error) ? TIMEOUT : Grpc.isCancelledByCaller(error) ? CANCELLED : DEPENDENCY;
    } else if (isInvalidRequest(error) || isFromFullPool(error, othersSucceeded)) {
      return CALLER;
    } else if (isTimeoutOfOkHttp(error)) {
      return TIMEOUT;
    } else if (error instanceof IOException && "Canceled".equals(messageOf(error))) {
      return CANCELLED; // OkHttp
    } else if (error instanceof SocketException && "Closed by interrupt".equals(messageOf(error))) {
      return CANCELLED; // a virtual thread
    }
    return ALL.get(BY_TYPE.get(error.getClass()));
  }

  /** Does not look at the causes. */
  static boolean isTimeout(Throwable error) {
    return ALL.get(BY_TYPE.get(error.getClass())) == TIMEOUT
        || isTimeoutOfOkHttp(error)
        || "DEADLINE_EXCEEDED".equals(Grpc.codeOf(error));
  }

  /** Does not look at the causes. */
  static boolean isOfNetwork(Throwable error) {
    return IS_OF_NETWORK.get(error.getClass());
  }

  /** Returns whether the error or a cause is a timeout, or another error of the network. */
  static boolean lacksAnswer(Throwable error) {
    return find(error, each -> isTimeout(each) || isOfNetwork(each)) != null;
  }

  private static boolean isTimeoutOfOkHttp(Throwable error) {
    return error instanceof InterruptedIOException
        && messageOf(error).matches("timeout|deadline reached");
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
    return requireNonNullElse(Grpc.codeOf(error), typeOf(error));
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

  /** Returns whether a pool has refused at once or, if {@code orTimedOut}, after a wait. */
  private static boolean isFromFullPool(Throwable error, boolean orTimedOut) {
    return switch (typeOf(error)) {
      case "ConnectionRequestTimeoutException", // Apache's HttpClient
          "ConnectionPoolTimeoutException",
          "PoolAcquireTimeoutException" -> // Reactor
          orTimedOut;
      case "SQLTransientConnectionException" -> // HikariCP. With a cause, it cannot connect.
          orTimedOut
              && error.getCause() == null
              && messageOf(error).contains("Connection is not available");
      case "PoolExhaustedException" -> // Tomcat
          messageOf(error).contains(orTimedOut ? ": Pool empty" : "NoWait: Pool empty");
      case "NoSuchElementException" -> // Commons Pool, in Jedis and DBCP
          (messageOf(error).equals("Pool exhausted")
                  || (orTimedOut && messageOf(error).startsWith("Timeout waiting for idle")))
              && frames(error).limit(1).anyMatch(frame -> frame.contains("commons.pool2."));
      default -> false;
    };
  }

  /** An invalid URL in a redirect is a malformed response. */
  private static boolean isInvalidRequest(Throwable error) {
    return (error instanceof URISyntaxException
            || error instanceof MalformedURLException
            || (error instanceof IllegalArgumentException
                && frames(error).limit(5).anyMatch(REQUEST_BUILDERS.asPredicate())))
        && frames(error).limit(20).noneMatch(frame -> frame.contains("Redirect"));
  }

  static Stream<String> frames(Throwable error) {
    return Stream.of(error.getStackTrace()).map(at -> at.getClassName() + " " + at.getMethodName());
  }
}

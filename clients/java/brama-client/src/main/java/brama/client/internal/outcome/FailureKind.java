package brama.client.internal.outcome;

import static java.util.Objects.requireNonNullElse;

import brama.client.internal.base.Throwables;
import brama.client.internal.base.Types;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.MalformedURLException;
import java.net.SocketException;
import java.net.URISyntaxException;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;

/**
 * Says whether an error is the dependency's fault, a timeout, a cancellation, or the caller's own
 * problem. The client has no dependencies, so it recognizes the errors of libraries by name. No
 * method throws, even if the methods of an error do.
 */
public enum FailureKind {
  DEPENDENCY,
  TIMEOUT,
  CANCELLED,
  /** A mistake of the caller, trouble in its process, or a rejection by a circuit. */
  CALLER;

  private static final Pattern REQUEST_BUILDERS =
      Pattern.compile(
          "^(jdk\\.internal\\.net\\.http\\.HttpRequestBuilderImpl |java\\.net\\.URI |okhttp3\\.(Headers|Request|HttpUrl))");
  private static final Pattern OF_THE_CALLER =
      Pattern.compile(
          ".*\\.(CallNotPermittedException|Bulkhead(Full)?Exception|RequestNotPermitted"
              + "|CircuitBreakerOpenException|failsafe\\.RateLimitExceededException"
              + "|PoolAcquirePendingLimitException|RejectedExecutionException"
              + "|VirtualMachineError)|(.*\\.)?brama\\.client\\.RejectedException");

  private static final ClassValue<Boolean> IS_OF_NETWORK =
      Types.named(
          ".*[.$](Socket|UnknownHost|UnresolvedAddress|SSL|EOF|ClosedChannel|NativeIo"
              + "|NoHttpResponse|PrematureClose|ConnectionClosed|StreamReset"
              + "|JedisConnection|RedisConnection|MongoSocket)Exception");
  private static final Pattern CANCELLATIONS =
      Pattern.compile("java\\..*\\.(Interrupted(IO)?|Cancellation|ClosedByInterrupt)Exception");
  private static final List<FailureKind> ALL = List.of(values());

  private static final ClassValue<Integer> BY_TYPE = Types.cache(type -> ALL.indexOf(ofType(type)));
  private static final ClassValue<String> NAMES =
      Types.cache(type -> Reason.className(type.getName().replaceFirst(".*\\.", "")));

  private static FailureKind ofType(Class<?> type) {
    if (OF_THE_CALLER.matcher(type.getName()).matches()) {
      return CALLER;
    } else if (NAMES.get(type).matches("[^$]*Timed?[oO]ut[^$]*")) {
      return TIMEOUT;
    } else if (CANCELLATIONS.matcher(type.getName()).matches()) {
      return CANCELLED;
    }
    return type.getSuperclass() == null ? DEPENDENCY : ofType(type.getSuperclass());
  }

  public static FailureKind of(Throwable error) {
    return of(error, false);
  }

  /**
   * Returns the first kind other than {@link #DEPENDENCY} among the error and its causes. A silent
   * server fills a pool too, so only {@code othersSucceeded} during the call excuses the timeout of
   * a pool.
   */
  public static FailureKind of(Throwable error, boolean othersSucceeded) {
    Throwable cause = Throwables.find(error, each -> ofOne(each, othersSucceeded) != DEPENDENCY);
    return cause == null ? DEPENDENCY : ofOne(cause, othersSucceeded);
  }

  private static FailureKind ofOne(Throwable error, boolean othersSucceeded) {
    if (Grpc.codeOf(error) != null) {
      return isTimeout(error) ? TIMEOUT : Grpc.isCancelledByCaller(error) ? CANCELLED : DEPENDENCY;
    } else if (isInvalidRequest(error) || isFromFullPool(error, othersSucceeded)) {
      return CALLER;
    } else if (isTimeoutOfOkHttp(error)) {
      return TIMEOUT;
    } else if (error instanceof IOException && "Canceled".equals(Throwables.messageOf(error))) {
      return CANCELLED; // OkHttp
    } else if (error instanceof SocketException
        && "Closed by interrupt".equals(Throwables.messageOf(error))) {
      return CANCELLED; // a virtual thread
    }
    return ALL.get(BY_TYPE.get(error.getClass()));
  }

  /** Returns whether the error itself is a timeout, without its causes. */
  static boolean isTimeout(Throwable error) {
    return ALL.get(BY_TYPE.get(error.getClass())) == TIMEOUT
        || isTimeoutOfOkHttp(error)
        || "DEADLINE_EXCEEDED".equals(Grpc.codeOf(error));
  }

  /** Returns whether the error itself is one of the network, without its causes. */
  static boolean isOfNetwork(Throwable error) {
    return IS_OF_NETWORK.get(error.getClass());
  }

  /** Returns whether the error or a cause is a timeout, or another error of the network. */
  static boolean lacksAnswer(Throwable error) {
    return Throwables.find(error, each -> isTimeout(each) || isOfNetwork(each)) != null;
  }

  private static boolean isTimeoutOfOkHttp(Throwable error) {
    return error instanceof InterruptedIOException
        && Set.of("timeout", "deadline reached").contains(Throwables.messageOf(error));
  }

  static String typeOf(Throwable error) {
    return NAMES.get(error.getClass());
  }

  static String classOf(Throwable error) {
    return requireNonNullElse(Grpc.codeOf(error), typeOf(error));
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
              && Throwables.messageOf(error).contains("Connection is not available");
      case "PoolExhaustedException" -> // Tomcat
          Throwables.messageOf(error).contains(orTimedOut ? ": Pool empty" : "NoWait: Pool empty");
      case "NoSuchElementException" -> // Commons Pool, in Jedis and DBCP
          (Throwables.messageOf(error).equals("Pool exhausted")
                  || (orTimedOut
                      && Throwables.messageOf(error).startsWith("Timeout waiting for idle")))
              && Throwables.frames(error)
                  .limit(1)
                  .anyMatch(frame -> frame.contains("commons.pool2."));
      default -> false;
    };
  }

  /**
   * Returns whether the caller has built an invalid request. An invalid URL in a redirect is the
   * server's fault.
   */
  private static boolean isInvalidRequest(Throwable error) {
    return (error instanceof URISyntaxException
            || error instanceof MalformedURLException
            || (error instanceof IllegalArgumentException
                && Throwables.frames(error).limit(5).anyMatch(REQUEST_BUILDERS.asPredicate())))
        && Throwables.frames(error).limit(20).noneMatch(frame -> frame.contains("Redirect"));
  }
}

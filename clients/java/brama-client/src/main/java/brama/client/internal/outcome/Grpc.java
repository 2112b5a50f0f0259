package brama.client.internal.outcome;

import brama.client.internal.base.Throwables;
import java.lang.reflect.Field;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/** Reads the errors of gRPC. */
final class Grpc {
  /** The codes of gRPC. Connect has the same codes, but writes {@code CANCELED}. */
  static final Set<String> CODES =
      Set.of(
          ("CANCELLED CANCELED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS"
                  + " PERMISSION_DENIED RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE"
                  + " UNIMPLEMENTED INTERNAL UNAVAILABLE DATA_LOSS UNAUTHENTICATED")
              .split(" "));

  private static final Pattern CODE = Pattern.compile("^[A-Z_]{1,64}");

  /** What gRPC says if the caller cancels without a text. */
  private static final Pattern BY_THE_CALLER =
      Pattern.compile(
          "CANCELLED: (Thread interrupted|.*Context (was )?cancelled|(Call c|C)ancelled (without|by client)|GrpcFuture)");

  /** What gRPC says if the server resets the stream, or if a message is malformed. */
  private static final Pattern BY_THE_LIBRARY =
      Pattern.compile(
          "(?i)RST.STREAM|HTTP/2|GOAWAY|^CANCELLED: (Failed to|Client send|server cancel)");

  /** The frames of blocking stubs, which give the program no call that it could cancel. */
  private static final Pattern BLOCKING_STUBS =
      Pattern.compile("^io\\.grpc\\.stub\\.ClientCalls( blocking|\\$BlockingResponseStream)");

  private Grpc() {}

  static @Nullable String codeOf(Throwable error) {
    if (!error.getClass().getName().startsWith("io.grpc.Status")) {
      return null;
    }
    Matcher code = CODE.matcher(Throwables.messageOf(error));
    return code.find() ? code.group() : null;
  }

  /**
   * Returns whether the caller has cancelled. Servers and proxies send the same code, and both they
   * and the caller can choose any text.
   */
  static boolean isCancelledByCaller(Throwable error) {
    String message = Throwables.messageOf(error);
    return BY_THE_CALLER.matcher(message).lookingAt()
        || (message.startsWith("CANCELLED: ")
            && !BY_THE_LIBRARY.matcher(message).find()
            && isMadeInThisProcess(error)
            && Throwables.frames(error).limit(5).noneMatch(BLOCKING_STUBS.asPredicate())
            && !FailureKind.lacksAnswer(error));
  }

  /**
   * A server's status comes in the trailers. gRPC takes it out, so only their storage shows that
   * they have had an entry. If that cannot be read, the error stays a failure.
   */
  private static boolean isMadeInThisProcess(Throwable error) {
    Object trailers = Shapes.part(error, "trailers");
    if (trailers == null) {
      return false;
    }
    try {
      Field storage = trailers.getClass().getDeclaredField("namesAndValues");
      return storage.trySetAccessible() && storage.get(trailers) == null;
    } catch (ReflectiveOperationException unknownVersion) {
      return false;
    }
  }
}

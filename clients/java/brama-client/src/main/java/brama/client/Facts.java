package brama.client;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * What the dependency has said in a failure: "Facts" in protocol.md. No method throws, whatever the
 * methods of an error do.
 *
 * @param status 0 for none
 */
record Facts(
    int status,
    List<String> codes,
    boolean timeout,
    boolean network,
    @Nullable Duration retryAfter) {
  static final Facts NONE = new Facts(0, List.of(), false, false, null);

  private static final int MAX_CODES = 4;
  private static final int MAX_MEMBERS = 32;

  /** A group of errors has the facts on which all its members agree, or none. */
  static Facts of(Throwable error) {
    try {
      Throwable group = Blame.find(error, Facts::isGroup);
      if (group == null) {
        return ofChain(error);
      }
      Stream<?> members =
          Shapes.part(group, "exceptions") instanceof List<?> list
              ? list.stream()
              : Shapes.part(group, "causes") instanceof List<?> causes
                  ? causes.stream()
                  // Reactor adds a plain Exception that marks the place of a `block()`.
                  : Stream.of(group.getSuppressed())
                      .filter(each -> each.getClass() != Exception.class);
      return members
          .limit(MAX_MEMBERS)
          .map(member -> member instanceof Throwable each ? ofChain(each) : NONE)
          .reduce((one, other) -> one.isLike(other) ? other : NONE)
          .orElseGet(() -> ofChain(error));
    } catch (Throwable broken) {
      return NONE;
    }
  }

  /** {@code stated} is the time to retry, if the response has none. */
  static Facts ofResult(Object result, @Nullable Duration stated) {
    try {
      if (!Answer.isResponse(result)) {
        return NONE;
      }
      var answer = new Answer(result);
      Duration time = answer.retryAfter();
      return new Facts(answer.status(), List.of(), false, false, time != null ? time : stated);
    } catch (Throwable broken) {
      return NONE;
    }
  }

  /** Reactor, RxJava and Mutiny use this name. */
  private static boolean isGroup(Throwable error) {
    return error.getClass().getName().endsWith("CompositeException");
  }

  private static Facts ofChain(Throwable error) {
    Facts found = NONE;
    boolean timeout = false;
    boolean network = false;
    Throwable cause = error;
    for (int i = 0; cause != null && i < Blame.MAX_CAUSES; i++, cause = cause.getCause()) {
      boolean isTimeout = Blame.isTimeout(cause);
      timeout |= isTimeout;
      network |= !isTimeout && Blame.isOfNetwork(cause);
      Facts own = Shapes.isBare(cause) ? NONE : ofOne(cause);
      if (own.hasAnyStatus() || (!found.hasAnyStatus() && !own.isLike(NONE))) {
        found = own;
      }
    }
    return new Facts(found.status, found.codes, timeout, network, found.retryAfter);
  }

  private static Facts ofOne(Throwable error) {
    var answer = new Answer(error);
    int status = answer.status();
    var codes = new ArrayList<>(answer.codes().stream().limit(MAX_CODES - 1).toList());
    String type = error.getClass().getSimpleName();
    if (status != 0 && Answer.isCode(type) && !codes.contains(type)) {
      codes.add(type);
    }
    return new Facts(status, codes, false, false, answer.retryAfter());
  }

  private boolean hasAnyStatus() {
    return status != 0 || (!codes.isEmpty() && Grpc.CODES.contains(codes.get(0)));
  }

  /** Returns what a report has of these facts. That is null if they only repeat the class. */
  @Nullable Facts beside(String errorClass, boolean withCodes) {
    List<String> sent = withCodes ? codes : List.of();
    boolean contradicts = network && (status != 0 || !sent.isEmpty());
    boolean saysMore =
        contradicts
            || retryAfter != null
            || (timeout && !errorClass.equals(Failure.TIMEOUT))
            || (status != 0 && !errorClass.equals(String.valueOf(status)))
            || !(sent.isEmpty() || sent.equals(List.of(errorClass)));
    return saysMore ? new Facts(status, sent, timeout, contradicts, retryAfter) : null;
  }

  /** Returns whether both differ at most in the length of the time to retry. */
  boolean isLike(Facts other) {
    return status == other.status
        && codes.equals(other.codes)
        && timeout == other.timeout
        && network == other.network
        && (retryAfter == null) == (other.retryAfter == null);
  }

  Json encode() {
    return Json.of("status", status == 0 ? null : status, "codes", codes.isEmpty() ? null : codes)
        .put("timeout", timeout ? true : null)
        .put("network", network ? true : null)
        .put("retry_after_ms", retryAfter == null ? null : Checks.nanos(retryAfter) / Clock.MILLI);
  }
}

package brama.client.internal.outcome;

import brama.client.internal.base.Throwables;
import brama.client.internal.outcome.Facts.Chain;
import java.io.IOException;
import java.net.ConnectException;
import java.nio.channels.ClosedChannelException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.StringJoiner;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * Builds a failure's reason from safe parts, such as a status or an error code, so that none of the
 * error's message leaves the process. For a group of errors, each part comes from the first member
 * that has it. See "Reasons" in protocol.md.
 */
final class ReasonParts {
  private static final int MAX_ERRORS = 32;

  /** The JVM has no errno. It puts the text of the C library into its messages. */
  private static final List<Map.Entry<String, String>> ERRNOS =
      List.of(
          Map.entry("Connection refused", "ECONNREFUSED"),
          Map.entry("Connection reset", "ECONNRESET"),
          Map.entry("Connection timed out", "ETIMEDOUT"),
          Map.entry("Broken pipe", "EPIPE"),
          Map.entry("No route to host", "EHOSTUNREACH"),
          Map.entry("Network is unreachable", "ENETUNREACH"),
          Map.entry("Cannot assign requested address", "EADDRNOTAVAIL"),
          Map.entry("Too many open files", "EMFILE"));

  private static final Set<Class<?>> GENERAL_TYPES =
      Set.of(Throwable.class, Exception.class, RuntimeException.class, Error.class);

  private ReasonParts() {}

  /**
   * Returns what builds the text that follows the type in the reason, which can be empty. It refers
   * to no error.
   */
  static Supplier<String> of(Throwable error, Facts facts, boolean isPlain) {
    List<Throwable> errors = isPlain ? List.of(error) : collect(error, new ArrayList<>());
    var messages = new ArrayList<String>(1);
    for (Throwable each : errors) {
      // Channels throw the plain type. The message of any other type can quote a body.
      if (each.getClass() == IOException.class || FailureKind.isOfNetwork(each)) {
        messages.add(Reason.bounded(Throwables.messageOf(each)));
      }
    }
    String type = FailureKind.typeOf(error);
    String innermost = innermostType(errors);
    return () -> build(facts, messages, type, innermost);
  }

  private static String build(Facts facts, List<String> messages, String type, String innermost) {
    var parts = new StringJoiner(", ");
    addFirst(parts, facts.chains(), chain -> labelled("HTTP status ", chain.status()));
    addFirst(
        parts,
        facts.chains(),
        chain -> chain.sqlstate().isEmpty() ? "" : "SQLSTATE " + chain.sqlstate());
    addFirst(parts, facts.chains(), chain -> labelled("error ", chain.number()));
    addFirst(parts, facts.chains(), chain -> codeOf(chain, type));
    addFirst(parts, messages, ReasonParts::errnoOf);
    if (parts.length() > 0) {
      return parts.toString();
    }
    return innermost.equals(type) ? "" : "caused by " + innermost;
  }

  /** Lists the error, and then its members or its causes. */
  private static List<Throwable> collect(Throwable error, List<Throwable> errors) {
    if (errors.size() == MAX_ERRORS) {
      return errors;
    }
    errors.add(error);
    try {
      List<Throwable> members = Groups.membersOf(error);
      for (Throwable member : members) {
        if (errors.size() < MAX_ERRORS && !Groups.isLeftOut(member)) {
          collect(member, errors);
        }
      }
      Throwable cause = members.isEmpty() ? error.getCause() : null;
      if (cause != null) {
        collect(cause, errors);
      }
    } catch (Throwable broken) {
      // The errors so far still give a reason.
    }
    return errors;
  }

  private static <T> void addFirst(StringJoiner parts, List<T> sources, Function<T, String> read) {
    sources.stream().map(read).filter(part -> !part.isEmpty()).findFirst().ifPresent(parts::add);
  }

  private static String labelled(String label, int number) {
    return number == 0 ? "" : label + number;
  }

  private static String codeOf(Chain chain, String type) {
    for (String code : chain.codes()) {
      if (!type.equals(code) && !type.endsWith("$" + code)) {
        return code;
      }
    }
    return "";
  }

  private static String errnoOf(String text) {
    String message = Reason.firstLine(text);
    for (var errno : ERRNOS) {
      if (message.contains(errno.getKey())) {
        return errno.getValue();
      }
    }
    return "";
  }

  private static String innermostType(List<Throwable> errors) {
    for (int index = errors.size() - 1; index > 0; index--) {
      Throwable error = errors.get(index);
      // The JDK's HttpClient tries a refused connection again, on the channel that it has closed.
      boolean hidesRefusal =
          error instanceof ClosedChannelException
              && errors.get(index - 1) instanceof ConnectException;
      if (!hidesRefusal && !GENERAL_TYPES.contains(error.getClass())) {
        return FailureKind.typeOf(error);
      }
    }
    return FailureKind.typeOf(errors.get(0));
  }
}

package brama.client.internal.outcome;

import brama.client.internal.base.Throwables;
import brama.client.internal.base.Types;
import java.lang.reflect.Method;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Finds the HTTP status that gives an error its class and its reason. Users' rules depend on these
 * classes, so this search must not change. Support for a new library belongs in {@link Answer}.
 */
final class HttpErrors {
  private static final ClassValue<List<Method>> GETTERS = Types.cache(HttpErrors::findGetters);

  private static final String PARTS =
      "(?i).*(response|body|content|header|requestid|errordetails).*";
  private static final ClassValue<Boolean> HAS_RESPONSE =
      Types.cache(
          type -> Stream.of(type.getMethods()).anyMatch(each -> each.getName().matches(PARTS)));

  private static final Pattern SENTENCE = Pattern.compile("[^{<]{1,1024}");

  private HttpErrors() {}

  private static List<Method> findGetters(Class<?> type) {
    // The errors of databases have a code too.
    boolean isHttp = type.getSimpleName().matches(".*(Http|Api|Response|Status).*");
    String names = "(getS|s)tatus(Code)?|(getR|r)esponse" + (isHttp ? "|(getC|c)ode|value" : "");
    return Stream.of(type.getMethods())
        .filter(getter -> getter.getParameterCount() == 0 && getter.getName().matches(names))
        .filter(Method::trySetAccessible)
        .toList();
  }

  /** Returns whether an error of this type can have a status, or is that of a parser. */
  static boolean concerns(Class<?> type) {
    return !GETTERS.get(type).isEmpty() || isOfParser(type);
  }

  private static boolean isOfParser(Class<?> type) {
    return type.getName().contains(".jackson.");
  }

  /** Returns the first status among the error and its causes, or 0. */
  static int statusOf(Throwable error) {
    return statusIn(Throwables.find(error, each -> statusIn(each, 3) != 0), 3);
  }

  /** Returns whether the message of an error with a status can have the body of a response. */
  static boolean canQuoteBody(Throwable error, String message) {
    return Throwables.find(error, each -> HAS_RESPONSE.get(each.getClass())) != null
        || !(isLiteral(message) || hasNoAnswerAsCause(error));
  }

  /** An error with a status is an answer, even if its name is that of a timeout. */
  private static boolean hasNoAnswerAsCause(Throwable error) {
    return Throwables.find(error, each -> statusOf(each) == 0 && FailureKind.lacksAnswer(each))
        != null;
  }

  /**
   * The JVM interns the texts of the source code, and none that a program reads or joins. Documents
   * stay out of its table.
   */
  @SuppressWarnings("ReferenceEquality") // An equal text proves nothing.
  private static boolean isLiteral(String text) {
    return SENTENCE.matcher(text).matches() && String.valueOf(text.toCharArray()).intern() == text;
  }

  /** Returns whether the message can quote a body, although the error has no status. */
  static boolean isFromParser(Throwable error) {
    return Throwables.find(error, each -> isOfParser(each.getClass())) != null;
  }

  private static int statusIn(@Nullable Object value, int depth) {
    if (value instanceof Integer status) {
      return status >= 100 && status <= 599 ? status : 0;
    } else if (value == null || depth == 0) {
      return 0;
    }
    for (Method getter : GETTERS.get(value.getClass())) {
      try {
        int status = statusIn(getter.invoke(value), depth - 1);
        if (status != 0) {
          return status;
        }
      } catch (ReflectiveOperationException broken) {
        // Another getter can have it.
      }
    }
    return 0;
  }
}

package brama.client.internal.outcome;

import java.util.ArrayList;
import java.util.List;
import java.util.regex.Pattern;

/** The qualified names by which the cluster and the client know the errors of libraries. */
final class ErrorTypes {
  /**
   * The types that a report names. Of the JDK's types, only those of JDBC say something about a
   * request.
   */
  private static final Pattern REPORTED_TYPE =
      Pattern.compile("(?!java\\.(?!sql\\.)|javax\\.net\\.|jdk\\.|sun\\.)[\\w.$]{1,128}");

  private static final ClassValue<List<String>> TYPES =
      new ClassValue<>() {
        @Override
        protected List<String> computeValue(Class<?> type) {
          var names = new ArrayList<String>();
          for (Class<?> each = type; each != null; each = each.getSuperclass()) {
            names.add(each.getName());
          }
          return names.stream().filter(REPORTED_TYPE.asMatchPredicate()).toList();
        }
      };

  private ErrorTypes() {}

  /** Returns the names of the error's type and of its bases, without the general ones. */
  static List<String> of(Throwable error) {
    return TYPES.get(error.getClass());
  }
}

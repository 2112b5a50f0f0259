package brama.client.internal.outcome;

import brama.client.internal.base.Types;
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
      Types.cache(
          type ->
              Types.withSuperclasses(type)
                  .map(Class::getName)
                  .filter(REPORTED_TYPE.asMatchPredicate())
                  .toList());

  private ErrorTypes() {}

  /** Returns the names of the error's type and of its bases, without the general ones. */
  static List<String> of(Class<?> error) {
    return TYPES.get(error);
  }
}

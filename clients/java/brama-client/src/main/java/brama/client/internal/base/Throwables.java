package brama.client.internal.base;

import static java.util.Objects.requireNonNullElse;

import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Reads errors and their causes, whose methods can throw. */
public final class Throwables {
  /** The most causes that are read, which also ends a cycle. */
  public static final int MAX_CAUSES = 16;

  private Throwables() {}

  /** Returns the first match among the error and its causes. */
  public static @Nullable Throwable find(Throwable error, Predicate<Throwable> wanted) {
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
  public static Throwable unwrap(Throwable error) {
    return isWrapper(error)
        ? requireNonNullElse(find(error, each -> !isWrapper(each)), error)
        : error;
  }

  private static boolean isWrapper(Throwable error) {
    return error instanceof CompletionException || error instanceof ExecutionException;
  }

  public static String messageOf(Throwable error) {
    try {
      return requireNonNullElse(error.getMessage(), "");
    } catch (Throwable broken) {
      return "";
    }
  }

  public static Stream<String> frames(Throwable error) {
    return Stream.of(error.getStackTrace()).map(at -> at.getClassName() + " " + at.getMethodName());
  }
}

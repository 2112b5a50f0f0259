package brama.client.internal.outcome;

import brama.client.RejectedException;
import brama.client.internal.base.Throwables;
import java.util.List;
import java.util.stream.Stream;

/**
 * Finds the members of a composite exception, such as that of Reactor. The suppressed exceptions of
 * any other error do not count as members, because they come from its clean-up or from earlier
 * attempts.
 */
final class Groups {
  private Groups() {}

  /** Returns an empty list if the error is no group. */
  static List<Throwable> membersOf(Throwable error) {
    if (!isGroup(error.getClass())) {
      return List.of();
    }
    for (String name : List.of("exceptions", "causes")) {
      if (Shapes.part(error, name) instanceof List<?> list) {
        return list.stream().map(Throwable.class::cast).toList();
      }
    }
    return Stream.of(error.getSuppressed()).filter(each -> !isDiagnostic(each)).toList();
  }

  /** Returns whether a member is a cancellation or a rejection. A nested group is neither. */
  static boolean isLeftOut(Throwable member) {
    return Throwables.find(member, each -> isGroup(each.getClass())) == null
        && (FailureKind.of(member) == FailureKind.CANCELLED
            || Throwables.find(member, Groups::isRejection) != null);
  }

  /** Reactor, RxJava and Mutiny all call their groups {@code CompositeException}. */
  static boolean isGroup(Class<?> error) {
    return error.getName().endsWith("CompositeException");
  }

  /** The adapter rejects with the exception of Resilience4j. */
  private static boolean isRejection(Throwable error) {
    return error instanceof RejectedException
        || FailureKind.typeOf(error).equals("CallNotPermittedException");
  }

  /** Reactor marks the places of {@code checkpoint()} and {@code block()} with such entries. */
  private static boolean isDiagnostic(Throwable entry) {
    return FailureKind.typeOf(entry).endsWith("OnAssemblyException")
        || (entry.getClass() == Exception.class
            && Throwables.messageOf(entry).startsWith("#block"));
  }
}

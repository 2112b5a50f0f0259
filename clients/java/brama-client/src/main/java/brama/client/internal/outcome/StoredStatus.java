package brama.client.internal.outcome;

import java.lang.reflect.Field;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/**
 * Reads the status of a response from its fields. A getter can wait for the network, and a mock
 * counts its calls.
 */
final class StoredStatus {
  /** Spring's wrapper of Reactor Netty has the longest path. */
  private static final int MAX_STEPS = 6;

  /** The fields with a status, and then those in which a wrapper keeps its response. */
  private static final String NAMES =
      "code statuscode status statusline"
          + " response rawresponse httpresponse responsestate original delegate context value";

  private static final ClassValue<List<Field>> FIELDS =
      new ClassValue<>() {
        @Override
        protected List<Field> computeValue(Class<?> type) {
          return Stream.of(NAMES.split(" "))
              .map(name -> Shapes.storageOf(type, name))
              .filter(Objects::nonNull)
              .toList();
        }
      };

  private StoredStatus() {}

  /** Returns the HTTP status, or 0 if no readable field has it. */
  static int of(Object response) {
    try {
      return find(response, MAX_STEPS);
    } catch (IllegalAccessException unreadable) {
      return 0;
    }
  }

  private static int find(@Nullable Object value, int steps) throws IllegalAccessException {
    if (value instanceof Integer status) {
      return status >= 100 && status <= 599 ? status : 0;
    } else if (value == null || steps == 0) {
      return 0;
    } else if (value instanceof HttpResponse<?> response
        && value.getClass().getModule().equals(HttpResponse.class.getModule())) {
      // The JDK closes its fields. The getter of its own class only returns one.
      return response.statusCode();
    }
    for (Field field : FIELDS.get(value.getClass())) {
      int status = find(field.get(value), steps - 1);
      if (status != 0) {
        return status;
      }
    }
    return 0;
  }
}

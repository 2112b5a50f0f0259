package brama.client.internal.outcome;

import brama.client.internal.base.Throwables;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/** Reads the errors of database drivers, without their causes. */
final class Databases {
  /** A SQLSTATE. jOOQ says 00000, the state of a success, if an error has none. */
  private static final Pattern SQLSTATE = Pattern.compile("(?!00000)[0-9A-Z]{5}");

  private static final Pattern REDIS_DRIVER =
      Pattern.compile("(redis\\.clients|io\\.(lettuce|valkey|vertx\\.redis)|org\\.redisson)\\.");
  private static final Pattern REDIS_CODE = Pattern.compile("[A-Z]{3,32}(?= |$)");

  /** The server quotes the arguments of an unknown command, and Redisson those of any. */
  private static final Pattern REDIS_ARGUMENTS =
      Pattern.compile("(?s),? with args beginning with:.*|,? [cC]ommand: (\\([A-Z]|null, ).*");

  private static final ClassValue<Boolean> IS_OF_REDIS =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          return REDIS_DRIVER.matcher(type.getName()).lookingAt();
        }
      };

  private Databases() {}

  /** Returns the SQLSTATE, or "". */
  static String sqlstateOf(Answer error) {
    Object state = error.own("sqlstate");
    if (state == null && error.own("severity") != null) {
      state = error.own("code");
    }
    return state instanceof String text && SQLSTATE.matcher(text).matches() ? text : "";
  }

  /** Returns the driver's number, or the different ones in a bulk write of MongoDB. */
  static List<Integer> numbersOf(Answer error) {
    int own = numberOf(error.own("errorcode"));
    own = own != 0 ? own : numberOf(error.own("code"));
    if (own != 0) {
      return List.of(own);
    } else if (error.own("writeerrors") == null) {
      return List.of();
    }
    return Stream.of("writeerrors", "writeconcernerror", "writeconcernerrors")
        .flatMap(name -> entriesOf(error.own(name)))
        .map(entry -> numberOf(Shapes.part(entry, "code")))
        .distinct()
        .toList();
  }

  /** Returns the first word of a reply of Redis, or why DynamoDB has cancelled a transaction. */
  static List<String> codesOf(Throwable error) {
    if (IS_OF_REDIS.get(error.getClass())) {
      Matcher code = REDIS_CODE.matcher(Throwables.messageOf(error));
      return code.lookingAt() ? List.of(code.group()) : List.of();
    } else if (Shapes.part(error, "cancellationreasons") instanceof List<?> reasons) {
      return reasons.stream()
          .map(reason -> Shapes.part(reason, "code") instanceof String code ? code : "")
          .filter(code -> Answer.isCode(code) && !code.equals("None"))
          .toList();
    }
    return List.of();
  }

  /**
   * Removes the arguments of a Redis command. It goes by the text, because wrappers repeat the
   * message of their cause.
   */
  static String withoutRedisArguments(String message) {
    return REDIS_ARGUMENTS.matcher(message).replaceFirst("");
  }

  private static int numberOf(@Nullable Object value) {
    return value instanceof Integer number ? Math.max(number, 0) : 0;
  }

  private static Stream<?> entriesOf(@Nullable Object value) {
    if (value instanceof Map<?, ?> map) {
      return map.values().stream();
    }
    return value instanceof Collection<?> entries ? entries.stream() : Stream.ofNullable(value);
  }
}

package brama.client.internal.outcome;

import brama.client.internal.base.Throwables;
import brama.client.internal.base.Types;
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

  private static final Pattern REDIS_CODE = Pattern.compile("[A-Z]{3,32}(?= |$)");

  /** The server quotes the arguments of an unknown command, and Redisson those of any. */
  private static final Pattern REDIS_ARGUMENTS =
      Pattern.compile("(?s),? with args beginning with:.*|,? [cC]ommand: (\\([A-Z]|null, ).*");

  private static final Pattern DOCUMENTS =
      Pattern.compile(
          "(?s) The full response is \\{.*|(Batch entry \\d\\S*) (?:.*( was aborted: )|.*)");

  private static final String BULK_FAILURE =
      "org.springframework.data.elasticsearch.BulkFailureException";

  private static final Pattern REDIS_DRIVER =
      Pattern.compile("(redis\\.clients|io\\.(lettuce|valkey|vertx\\.redis)|org\\.redisson)\\.");
  static final ClassValue<Boolean> IS_OF_REDIS =
      Types.cache(type -> REDIS_DRIVER.matcher(type.getName()).lookingAt());

  private Databases() {}

  /** Returns whether the type of the error has a part that can be a SQLSTATE. */
  static boolean canHaveSqlstate(Class<?> error) {
    return Shapes.canHave(error, "sqlstate")
        || Shapes.canHave(error, "severity")
        || isOfPostgrest(error);
  }

  /** The error of PostgREST has these parts, even if they are null. */
  private static boolean isOfPostgrest(Class<?> error) {
    return Shapes.canHave(error, "details") && Shapes.canHave(error, "hint");
  }

  /** Returns the SQLSTATE, or "". */
  static String sqlstateOf(Answer error) {
    Object state = error.own("sqlstate");
    if (state == null
        && (error.own("severity") != null || isOfPostgrest(error.root().getClass()))) {
      state = error.own("code");
    }
    return state instanceof String text && SQLSTATE.matcher(text).matches() ? text : "";
  }

  /** Returns whether PostgreSQL has ended the session, by pgjdbc, r2dbc-postgresql or Vert.x. */
  static boolean isFatal(Throwable error) {
    Object severity = Shapes.part(error, "severity");
    Object details = Shapes.part(error, "errordetails");
    if (Shapes.stored(Shapes.stored(error, "servererror"), "mesgparts")
        instanceof Map<?, ?> parts) {
      // The server translates the part S, which is all that pgjdbc's getter returns.
      severity = parts.containsKey('V') ? parts.get('V') : parts.get('S');
    } else if (details != null) {
      severity = Shapes.part(details, "severitynonlocalized");
      severity = severity != null ? severity : Shapes.part(details, "severitylocalized");
    }
    return "FATAL".equals(severity) || "PANIC".equals(severity);
  }

  /** Returns whether Spring Data reports failed items of Elasticsearch or OpenSearch. */
  static boolean isBulkFailure(Class<?> error) {
    return ErrorTypes.of(error).contains(BULK_FAILURE);
  }

  /** Returns the different statuses of such items. An item without one has 0. */
  static List<Integer> statusesOfItems(Throwable error) {
    if (!isBulkFailure(error.getClass())) {
      return List.of();
    }
    return entriesOf(Shapes.part(error, "faileddocuments"))
        .map(item -> item == null ? 0 : numberOf(Shapes.part(item, "status")))
        .map(status -> status >= 100 && status <= 599 ? status : 0)
        .distinct()
        .toList();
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

  /** Removes the server's response that MongoDB appends, and the values in a batch of pgjdbc. */
  static String withoutDocuments(String message) {
    return DOCUMENTS.matcher(message).replaceFirst("$1$2");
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

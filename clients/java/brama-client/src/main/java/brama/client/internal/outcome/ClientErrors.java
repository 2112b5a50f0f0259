package brama.client.internal.outcome;

import static brama.client.internal.outcome.ClientErrorTables.GRPC_CODES;
import static brama.client.internal.outcome.ClientErrorTables.MONGODB;
import static brama.client.internal.outcome.ClientErrorTables.MYSQL;
import static brama.client.internal.outcome.ClientErrorTables.OTHER_SQLSTATES;
import static brama.client.internal.outcome.ClientErrorTables.REVOKED_KEYS;
import static brama.client.internal.outcome.ClientErrorTables.SQLITE;
import static brama.client.internal.outcome.ClientErrorTables.SQLSTATES;
import static brama.client.internal.outcome.ClientErrorTables.SQL_SERVER;
import static java.util.stream.Collectors.joining;

import brama.client.internal.base.Throwables;
import brama.client.internal.base.Types;
import brama.client.internal.outcome.Facts.Chain;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.regex.Pattern;

/**
 * Recognizes client errors, such as a 404 or a duplicate key, without asking the cluster. Holds and
 * the offline breaker must not count them, and a reason must not repeat their texts, which can
 * quote stored values: "Reasons" in protocol.md.
 */
final class ClientErrors {
  private static final Set<String> VAGUE_SQLSTATES =
      Set.of("", "01000", "22000", "70100", "HY000", "S1000");

  private static final String MONGODB_TYPE = "com.mongodb.MongoException";

  /** The types of client errors whose text can have a key or a value. */
  private static final Set<String> QUOTING_TYPES =
      Set.of(
          "io.r2dbc.spi.R2dbcDataIntegrityViolationException",
          "jakarta.persistence.EntityExistsException",
          "jakarta.persistence.EntityNotFoundException",
          "jakarta.persistence.NoResultException",
          "jakarta.persistence.OptimisticLockException",
          "jakarta.validation.ConstraintViolationException",
          "java.sql.SQLDataException",
          "java.sql.SQLIntegrityConstraintViolationException",
          "javax.persistence.EntityExistsException",
          "javax.persistence.EntityNotFoundException",
          "javax.persistence.NoResultException",
          "javax.persistence.OptimisticLockException",
          "javax.validation.ConstraintViolationException",
          "org.hibernate.ObjectNotFoundException",
          "org.hibernate.StaleStateException",
          "org.hibernate.exception.ConstraintViolationException",
          "org.springframework.dao.DuplicateKeyException",
          "org.springframework.dao.EmptyResultDataAccessException",
          "org.springframework.dao.OptimisticLockingFailureException");

  private static final String TRANSIENT_CONNECTION = "java.sql.SQLTransientConnectionException";
  private static final Set<String> FAILURES_TO_CONNECT =
      Set.of(
          TRANSIENT_CONNECTION,
          "java.sql.SQLNonTransientConnectionException",
          "com.zaxxer.hikari.pool.HikariPool$PoolInitializationException",
          "org.hibernate.exception.JDBCConnectionException",
          "org.springframework.jdbc.CannotGetJdbcConnectionException",
          "org.springframework.transaction.CannotCreateTransactionException");

  private static final Pattern CLIENT_ERROR = Pattern.compile("(?!40[13])4[0-9][0-9]");

  /** Whether an error of a type can be a client error of a database, or a group with one. */
  static final ClassValue<Boolean> CAN_BE_OF =
      Types.cache(type -> isOfDatabase(type) || Groups.isGroup(type));

  private ClientErrors() {}

  /** Judges facts for holds and the offline breaker: "Offline" in protocol.md. */
  static boolean isClientError(Chain chain) {
    if (chain.timeout() || chain.network() || chain.retryAfter() != null) {
      return false;
    } else if (chain.status() != 0) {
      return isClientErrorStatus(chain.status())
          && chain.codes().stream()
              .map(code -> code.replace("_", "").toLowerCase(Locale.ROOT))
              .noneMatch(REVOKED_KEYS::contains);
    }
    return (!chain.codes().isEmpty() && GRPC_CODES.contains(chain.codes().get(0))) || quotes(chain);
  }

  /** Is {@link #isClientError} for a failure without facts. */
  static boolean isClientErrorClass(String errorClass) {
    return CLIENT_ERROR.matcher(errorClass).matches()
        ? isClientErrorStatus(Integer.parseInt(errorClass))
        : GRPC_CODES.contains(errorClass);
  }

  private static boolean isClientErrorStatus(int status) {
    return status / 100 == 4 && status != 408 && status != 429;
  }

  /** Returns whether the error or a cause can be that of a database, by their types alone. */
  static boolean canBeIn(Throwable error) {
    return Throwables.find(error, each -> CAN_BE_OF.get(each.getClass())) != null;
  }

  /** Returns the text of an error of a database: its message, unless that can quote a value. */
  static String textOf(String message, boolean isBulkFailure, Facts facts) {
    if (!isBulkFailure && facts.chains().stream().noneMatch(ClientErrors::quotes)) {
      return Databases.withoutDocuments(Reason.firstLine(message));
    }
    // The message of a group repeats those of all members, so it goes even if some are failures.
    return facts.chains().stream()
        .map(ClientErrors::nameOf)
        .filter(name -> !name.isEmpty())
        .distinct()
        .collect(joining(", "));
  }

  private static boolean isOfDatabase(Class<?> error) {
    List<String> types = ErrorTypes.of(error);
    return Databases.canHaveSqlstate(error)
        || Databases.isBulkFailure(error)
        || types.contains(MONGODB_TYPE)
        || !Collections.disjoint(QUOTING_TYPES, types);
  }

  private static boolean quotes(Chain chain) {
    if (chain.fatal()
        || (chain.types().isEmpty() && chain.sqlstate().isEmpty())
        || failsToConnect(chain)) {
      return false;
    } else if (hasListedNumber(chain)) {
      return true;
    } else if (!VAGUE_SQLSTATES.contains(chain.sqlstate())) {
      return isListed(chain.sqlstate()) && !isLockTimeoutOfMysql(chain);
    }
    return !Collections.disjoint(QUOTING_TYPES, chain.types());
  }

  private static boolean failsToConnect(Chain chain) {
    // MariaDB's driver has this type for each SQLSTATE that it does not know.
    boolean isOfMariaDb =
        chain.types().indexOf(TRANSIENT_CONNECTION) == 0 && hasListedNumber(chain);
    return !isOfMariaDb && !Collections.disjoint(FAILURES_TO_CONNECT, chain.types());
  }

  /** MySQL's driver gives this timeout the SQLSTATE of a deadlock. */
  private static boolean isLockTimeoutOfMysql(Chain chain) {
    return chain.number() == 1205
        && chain.types().contains("com.mysql.cj.jdbc.exceptions.MySQLTransactionRollbackException");
  }

  private static boolean hasListedNumber(Chain chain) {
    List<String> types = chain.types();
    String state = chain.sqlstate();
    int number = chain.number();
    if (types.contains(MONGODB_TYPE)) {
      return MONGODB.contains(number);
    } else if (types.contains("org.sqlite.SQLiteException")) {
      return SQLITE.contains(number & 0xff);
    } else if (types.contains("com.microsoft.sqlserver.jdbc.SQLServerException")
        || state.startsWith("S0")) {
      return SQL_SERVER.contains(number);
    }
    // MySQL's drivers throw the types of JDBC and R2DBC, so only the SQLSTATE excludes other ones.
    return MYSQL.contains(number)
        && !state.isEmpty()
        && (VAGUE_SQLSTATES.contains(state)
            || isListed(state)
            || (number == 1139 && state.equals("42000")));
  }

  private static boolean isListed(String sqlstate) {
    return !OTHER_SQLSTATES.contains(sqlstate)
        && (SQLSTATES.contains(sqlstate) || SQLSTATES.contains(sqlstate.substring(0, 2)));
  }

  private static String nameOf(Chain chain) {
    if (hasListedNumber(chain) || (chain.number() != 0 && chain.sqlstate().isEmpty())) {
      return "error " + chain.number();
    } else if (!chain.sqlstate().isEmpty()) {
      return "SQLSTATE " + chain.sqlstate();
    }
    return chain.status() == 0 ? "" : "HTTP status " + chain.status();
  }
}

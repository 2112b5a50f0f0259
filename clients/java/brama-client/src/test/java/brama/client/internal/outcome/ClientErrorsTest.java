package brama.client.internal.outcome;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import brama.client.internal.base.Json;
import brama.client.internal.outcome.Facts.Chain;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

/** Which facts replace the message of an error. They are those of real drivers. */
final class ClientErrorsTest {
  private static final String JDBC = "java.sql.SQLException";
  private static final String MONGODB = "com.mongodb.MongoException";
  private static final String SQL_SERVER = "com.microsoft.sqlserver.jdbc.SQLServerException";
  private static final String NO_CONNECTION = "java.sql.SQLTransientConnectionException";

  private static Json table() throws IOException {
    return Json.parse(Files.readString(Path.of("../../../tests/conformance/client-errors.json")));
  }

  private static Chain chain(String sqlstate, int number, String... types) {
    return new Chain(0, List.of(), sqlstate, false, List.of(types), number, false, false, null);
  }

  /** Returns the text that replaces the message, or null if the message stays. */
  private static String textOf(Chain... chains) {
    String text = ClientErrors.textOf("message", false, new Facts(List.of(chains), null));
    return text.equals("message") ? null : text;
  }

  @Test
  void exactlyTheListedNumbersReplaceAMessage() throws IOException {
    Json table = table();
    Map.of(
            "mysql", chain("HY000", 0, JDBC),
            "sqlite", chain("", 0, "org.sqlite.SQLiteException", JDBC),
            "mongodb", chain("", 0, MONGODB),
            "sql_server", chain("S0001", 0, SQL_SERVER, JDBC))
        .forEach(
            (database, chain) ->
                assertEquals(
                    table.list(database).stream()
                        .map(n -> ((Number) n).intValue())
                        .sorted()
                        .toList(),
                    IntStream.range(1, database.equals("sqlite") ? 256 : 60_000)
                        .filter(n -> ("error " + n).equals(textOf(chain.withNumber(n))))
                        .boxed()
                        .toList()));
  }

  @Test
  void theListedSqlstatesReplaceAMessage() throws IOException {
    for (Object listed : table().list("sqlstates")) {
      String state = (listed + "505").substring(0, 5);
      assertEquals("SQLSTATE " + state, textOf(chain(state, 0, JDBC)));
    }
    table().list("other_sqlstates").forEach(state -> assertNull(textOf(chain("" + state, 0))));
    List.of("53300", "42P01", "40003", "HY000").forEach(each -> assertNull(textOf(chain(each, 0))));
  }

  @Test
  void aNumberCountsOnlyForItsDatabase() {
    assertEquals("error 1062", textOf(chain("23000", 1062, JDBC)));
    assertEquals("error 1139", textOf(chain("42000", 1139, JDBC)));
    assertEquals("error 245", textOf(chain("S0030", 245, "java.sql.BatchUpdateException", JDBC)));
    assertEquals("error 1205", textOf(chain("40001", 1205, SQL_SERVER, JDBC)));
    assertNull(textOf(chain("22000", 241, JDBC)), "ClickHouse has no memory");
    assertNull(textOf(chain("72000", 1139, JDBC)), "Oracle");
    assertNull(textOf(chain("", 1062, "shop.OwnException")));
    assertNull(
        textOf(
            chain(
                "40001", 1205, "com.mysql.cj.jdbc.exceptions.MySQLTransactionRollbackException")));
  }

  @Test
  void aFailureToConnectKeepsItsMessage() {
    assertNull(textOf(chain("22023", 0, JDBC, NO_CONNECTION)));
    assertNull(textOf(chain("23000", 1062, JDBC, NO_CONNECTION)));
    assertEquals("error 1265", textOf(chain("01000", 1265, NO_CONNECTION, JDBC)), "MariaDB");
  }

  @Test
  void aTypeThatQuotesAKeyHasNoText() {
    assertEquals("", textOf(chain("", 0, "org.hibernate.StaleStateException")));
    assertNull(textOf(chain("", 0, "org.hibernate.PropertyValueException")));
    assertNull(textOf(chain("2200H", 0, "java.sql.SQLDataException")));
  }

  @Test
  void oneClientErrorReplacesTheMessageOfAGroup() {
    Chain failure = chain("", 64, MONGODB);
    assertEquals("error 11000, error 64", textOf(failure.withNumber(11000), failure));
    assertNull(textOf(failure, failure.withNumber(91)));
  }
}

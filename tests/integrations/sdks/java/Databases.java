import com.fasterxml.jackson.databind.JsonNode;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Map;
import javax.sql.DataSource;
import org.hibernate.SessionFactory;
import org.hibernate.cfg.Configuration;
import org.postgresql.ds.PGSimpleDataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import redis.clients.jedis.Jedis;

/** The drivers of PostgreSQL and Redis. Each call has a connection of its own. */
final class Databases {
  static final Map<String, String> APIS =
      Map.of(
          "hibernate", "postgres",
          "jdbc", "postgres",
          "jdbc-template", "postgres",
          "jedis", "redis");

  private final PGSimpleDataSource postgres = new PGSimpleDataSource();
  private SessionFactory sessions;

  /** Returns the call that a request asks for. It is valid until the next request. */
  Libraries.Caller caller(JsonNode request) {
    URI url = URI.create(request.path("url").asText());
    String statement = request.path("statement").asText();
    return switch (request.path("library").asText()) {
      case "hibernate" -> hibernate(source(url), statement);
      case "jdbc" -> stream -> jdbc(source(url), statement);
      case "jdbc-template" ->
          stream -> new JdbcTemplate(source(url)).queryForObject(statement, Integer.class);
      case "jedis" ->
          stream -> jedis(url, request.path("command"), request.path("timeout_ms").asInt());
      default ->
          throw new IllegalArgumentException("there is no library " + request.path("library"));
    };
  }

  private DataSource source(URI url) {
    String[] login = url.getUserInfo().split(":", 2);
    postgres.setUrl(
        "jdbc:postgresql://127.0.0.1:" + url.getPort() + url.getPath() + "?sslmode=disable");
    postgres.setUser(login[0]);
    postgres.setPassword(login[1]);
    return postgres;
  }

  private static boolean jdbc(DataSource source, String statement) throws SQLException {
    try (var connection = source.getConnection();
        var query = connection.createStatement()) {
      return query.executeQuery(statement).next();
    }
  }

  private Libraries.Caller hibernate(DataSource source, String statement) {
    if (sessions == null) {
      var configuration =
          new Configuration()
              .setProperty("hibernate.dialect", "org.hibernate.dialect.PostgreSQLDialect")
              .setProperty("hibernate.boot.allow_jdbc_metadata_access", "false");
      configuration.getProperties().put("hibernate.connection.datasource", source);
      sessions = configuration.buildSessionFactory();
    }
    return stream ->
        sessions.fromSession(
            session -> session.createNativeQuery(statement, Integer.class).getSingleResult());
  }

  private static Object jedis(URI url, JsonNode command, int timeoutMillis) {
    var words = new ArrayList<String>();
    command.forEach(word -> words.add(word.asText()));
    byte[] name = words.remove(0).getBytes(StandardCharsets.UTF_8);
    try (var jedis = new Jedis(url, timeoutMillis)) {
      return jedis.sendCommand(() -> name, words.toArray(String[]::new));
    }
  }
}

import brama.client.BramaClient;
import brama.client.Failure;
import brama.client.HttpResponses;
import brama.client.Outcome;
import brama.client.Policy;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Logger;
import okhttp3.ResponseBody;
import org.apache.hc.core5.http.message.BasicClassicHttpResponse;
import org.apache.http.HttpVersion;
import org.apache.http.message.BasicHttpResponse;
import org.postgresql.ds.PGSimpleDataSource;
import org.springframework.http.ResponseEntity;
import org.springframework.jdbc.core.simple.JdbcClient;

/** Checks the rule and the warnings for the results of real libraries. Nothing connects. */
final class ResultChecks {
  private static final String URL = "http://127.0.0.1:1/";

  private ResultChecks() {}

  public static void main(String[] arguments) {
    for (int status : List.of(403, 429, 503)) {
      var failure = new Failure("HTTP status " + status, "" + status, Duration.ofSeconds(7));
      responses(status, "Retry-After")
          .forEach(each -> expect(failure, HttpResponses.failureOf(each), each));
    }
    for (int status : List.of(403, 404)) {
      responses(status, "Age").forEach(each -> expect(null, HttpResponses.failureOf(each), each));
    }
    checkOutcomes();
  }

  private static void checkOutcomes() {
    var outcomes = new ArrayList<Outcome>();
    var warnings = new CopyOnWriteArrayList<String>();
    Logger logger = Logger.getLogger("brama");
    logger.setFilter(line -> !warnings.add(line.getMessage()));
    var builder = BramaClient.builder().standalone(true).timeout(Duration.ofMinutes(1));
    try (var client = builder.onCall((name, outcome, took) -> outcomes.add(outcome)).build()) {
      var plain = client.circuitBuilder("plain").policy(Policy.empty().maxAttempts(100)).build();
      var ruled = client.circuitBuilder("ruled").judgeResult(result -> null).build();
      for (int status : List.of(200, 404, 429, 503)) {
        for (Object response : responses(status, "Age")) {
          expect(response, plain.call(() -> response), response);
          expect(status < 429 ? Outcome.SUCCESS : Outcome.FAILURE, outcomes.remove(0), response);
          ruled.call(() -> response);
          expect(Outcome.SUCCESS, outcomes.remove(0), response);
        }
      }
      plain.call(() -> JdbcClient.create(new PGSimpleDataSource()).sql("SELECT 1").query());
      expect(Outcome.IGNORED, outcomes.remove(0), "a query");
    }
    logger.setFilter(null);
    expect(1L, warnings.stream().filter(line -> line.contains(" returns ")).count(), warnings);
  }

  private static List<Object> responses(int status, String header) {
    var okHttp =
        new okhttp3.Response.Builder()
            .request(new okhttp3.Request.Builder().url(URL).build())
            .protocol(okhttp3.Protocol.HTTP_1_1)
            .code(status)
            .message("")
            .header(header, "7")
            .build();
    var request =
        feign.Request.create(feign.Request.HttpMethod.GET, URL, Map.of(), null, null, null);
    var apache4 = new BasicHttpResponse(HttpVersion.HTTP_1_1, status, "");
    apache4.addHeader(header, "7");
    var apache5 = new BasicClassicHttpResponse(status);
    apache5.addHeader(header, "7");
    return List.of(
        okHttp,
        okHttp.isSuccessful()
            ? retrofit2.Response.success("", okHttp)
            : retrofit2.Response.error(ResponseBody.create("", null), okHttp),
        feign.Response.builder()
            .request(request)
            .status(status)
            .headers(Map.of(header, List.of("7")))
            .build(),
        apache4,
        apache5,
        ResponseEntity.status(status).header(header, "7").build(),
        jakarta.ws.rs.core.Response.status(status).header(header, "7").build());
  }

  static void expect(Object expected, Object found, Object subject) {
    if (!Objects.equals(expected, found)) {
      throw new AssertionError("expected " + expected + ", but found " + found + ": " + subject);
    }
  }
}

package brama.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import brama.client.internal.admission.Gate;
import brama.client.internal.admission.context.Handle;
import brama.client.internal.admission.view.View;
import brama.client.internal.base.Json;
import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.ArrayList;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(120)
final class QuotaTest {
  private static Outcome outcomeOf(HttpResponse<?> response, boolean adaptive, boolean ownRule) {
    var outcomes = new ArrayList<Outcome>();
    ClientBuilder client =
        BramaClient.builder()
            .standalone(true)
            .onCall((name, outcome, took) -> outcomes.add(outcome));
    var unstarted = client.assemble();
    var options = new CircuitBuilder("a", builder -> null);
    var gate = new Gate(unstarted.runtime.gateContext, options.name);
    gate.report = View.Reporting.of(Json.of("load", adaptive));
    var handle =
        new Handle(
            unstarted.classifier((ownRule ? options.judgeResult(result -> null) : options).rules()),
            unstarted);
    assertEquals(response, unstarted.guardOf(gate, handle, null).call(() -> response));
    return outcomes.get(0);
  }

  private static HttpResponse<?> forbiddenWith(String header) throws Exception {
    HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
    server.createContext(
        "/",
        exchange -> {
          exchange.getResponseHeaders().add(header, "1");
          exchange.sendResponseHeaders(403, -1);
          exchange.close();
        });
    server.start();
    try {
      var uri = URI.create("http://127.0.0.1:" + server.getAddress().getPort());
      return HttpClient.newHttpClient()
          .send(HttpRequest.newBuilder(uri).build(), HttpResponse.BodyHandlers.discarding());
    } finally {
      server.stop(0);
    }
  }

  @Test
  void a403WithATimeFailsOnlyInAnAdaptiveCircuitWithoutARule() throws Exception {
    HttpResponse<?> quota = forbiddenWith("Retry-After");
    assertEquals(Outcome.FAILURE, outcomeOf(quota, true, false));
    assertEquals(Outcome.SUCCESS, outcomeOf(quota, false, false));
    assertEquals(Outcome.SUCCESS, outcomeOf(quota, true, true));
    assertEquals(Outcome.SUCCESS, outcomeOf(forbiddenWith("Age"), true, false));
  }
}

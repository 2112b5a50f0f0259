package brama.integration;

import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpRequest.BodyPublishers;
import java.net.http.HttpResponse;
import java.net.http.HttpResponse.BodyHandlers;
import java.util.concurrent.CompletableFuture;

/** Requests to loopback. No status is an error. */
final class Http {
  private static final HttpClient CLIENT =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  private Http() {}

  static String get(int port, String path) throws Exception {
    return response(port, path).body();
  }

  static HttpResponse<String> response(int port, String path) throws Exception {
    return CLIENT.send(request(port, path).build(), BodyHandlers.ofString());
  }

  static CompletableFuture<String> getAsync(int port, String path) {
    return CLIENT
        .sendAsync(request(port, path).build(), BodyHandlers.ofString())
        .thenApply(HttpResponse::body);
  }

  static String post(int port, String path, String json) throws Exception {
    HttpRequest request =
        request(port, path)
            .header("Content-Type", "application/json")
            .POST(BodyPublishers.ofString(json))
            .build();
    return CLIENT.send(request, BodyHandlers.ofString()).body();
  }

  private static HttpRequest.Builder request(int port, String path) {
    return HttpRequest.newBuilder(URI.create("http://127.0.0.1:" + port + path))
        .timeout(Cluster.WAIT_TIMEOUT);
  }
}

package brama.kafka;

import java.net.http.HttpClient;
import java.time.Duration;
import org.springframework.http.client.JdkClientHttpRequestFactory;
import org.springframework.web.client.RestClient;

/** The HTTP client with which one replica calls the {@link Warehouse}. */
final class Shipping {
  private static final HttpClient HTTP =
      HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

  private final Warehouse warehouse;
  private final int replica;
  private final RestClient client;

  Shipping(Warehouse warehouse, int replica, Duration timeout) {
    this.warehouse = warehouse;
    this.replica = replica;
    var requests = new JdkClientHttpRequestFactory(HTTP);
    requests.setReadTimeout(timeout);
    client = RestClient.builder().requestFactory(requests).build();
  }

  void ship(String order) {
    client.post().uri(warehouse.url() + order).retrieve().toBodilessEntity();
    warehouse.onShipped(order, replica);
  }
}

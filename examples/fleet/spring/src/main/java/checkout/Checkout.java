package checkout;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.Policy;
import io.github.resilience4j.circuitbreaker.CallNotPermittedException;
import io.github.resilience4j.circuitbreaker.annotation.CircuitBreaker;
import java.time.Duration;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.ResponseEntity;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;
import org.springframework.web.client.RestClientException;

/** A checkout service with Spring Boot and Resilience4j. examples/fleet/README.md describes it. */
@SpringBootApplication(proxyBeanMethods = false)
public class Checkout {
  public static void main(String[] arguments) {
    SpringApplication.run(Checkout.class, arguments);
  }

  /** The YAML of Resilience4j has no rule for failures in a row, which the other services use. */
  @Bean
  Circuit payments(BramaClient client) {
    Policy policy = Policy.empty().maxAttempts(3);
    return client.circuitBuilder("payments").policy(policy).build();
  }

  @RestController
  static class Till {
    private final RestClient bank;

    Till(@Value("${PAYMENTS_URL}") String url) {
      var requests = new SimpleClientHttpRequestFactory();
      requests.setReadTimeout(Duration.ofSeconds(10));
      bank = RestClient.builder().baseUrl(url).requestFactory(requests).build();
    }

    @GetMapping("/**")
    @CircuitBreaker(name = "payments", fallbackMethod = "unpaid")
    public ResponseEntity<String> checkout() {
      bank.get().retrieve().toBodilessEntity();
      return ResponseEntity.ok("paid\n");
    }

    public ResponseEntity<String> unpaid(CallNotPermittedException rejection) {
      return ResponseEntity.status(503).body("rejected\n");
    }

    public ResponseEntity<String> unpaid(RestClientException failure) {
      return ResponseEntity.status(502).body("failed\n");
    }
  }
}

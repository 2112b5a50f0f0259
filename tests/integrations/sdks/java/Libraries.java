import com.openai.client.okhttp.OpenAIOkHttpClient;
import com.openai.models.chat.completions.ChatCompletionCreateParams;
import com.stripe.Stripe;
import com.stripe.StripeClient;
import com.stripe.param.PaymentIntentCreateParams;
import feign.Feign;
import feign.Request;
import feign.RequestLine;
import feign.RetryPolicy;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.http.client.SimpleClientHttpRequestFactory;
import org.springframework.web.client.RestClient;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.StaticCredentialsProvider;
import software.amazon.awssdk.awscore.defaultsmode.DefaultsMode;
import software.amazon.awssdk.awscore.retry.AwsRetryStrategy;
import software.amazon.awssdk.profiles.ProfileFile;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.dynamodb.DynamoDbClient;
import software.amazon.awssdk.services.dynamodb.model.AttributeValue;

/** The libraries, with dummy credentials and without retries, telemetry or cloud metadata. */
final class Libraries {
  static final Map<String, String> APIS =
      Map.of(
          "aws-sdk", "dynamodb",
          "feign", "plain",
          "java.net.http", "plain",
          "openai-java", "openai",
          "spring-restclient", "plain",
          "stripe-java", "stripe");
  static final List<String> STREAMS = List.of("openai-java");

  interface Caller {
    Object call(boolean stream) throws Exception;
  }

  interface Shop {
    @RequestLine("GET /")
    String get();
  }

  private Libraries() {}

  static Caller create(String library, String url, Duration timeout) {
    return switch (library) {
      case "aws-sdk" -> dynamoDb(url, timeout);
      case "feign" -> feign(url, timeout);
      case "java.net.http" -> jdk(url, timeout);
      case "openai-java" -> openAi(url, timeout);
      case "spring-restclient" -> spring(url, timeout);
      case "stripe-java" -> stripe(url, timeout);
      default -> throw new IllegalArgumentException("there is no library " + library);
    };
  }

  private static Caller dynamoDb(String url, Duration timeout) {
    var client =
        DynamoDbClient.builder()
            .endpointOverride(URI.create(url))
            .endpointDiscoveryEnabled(false)
            .region(Region.US_EAST_1)
            .defaultsMode(DefaultsMode.LEGACY) // AUTO would ask for the metadata of the instance.
            .credentialsProvider(
                StaticCredentialsProvider.create(AwsBasicCredentials.create("dummy", "dummy")))
            .overrideConfiguration(
                options ->
                    options
                        .defaultProfileFile(ProfileFile.aggregator().build())
                        .retryStrategy(AwsRetryStrategy.doNotRetry())
                        .apiCallAttemptTimeout(timeout))
            .build();
    var key = Map.of("id", AttributeValue.fromS("1"));
    return stream -> client.getItem(request -> request.tableName("orders").key(key));
  }

  private static Caller feign(String url, Duration timeout) {
    var options = new Request.Options(timeout, timeout, false);
    Shop shop =
        Feign.builder().retryPolicy(RetryPolicy.never()).options(options).target(Shop.class, url);
    return stream -> shop.get();
  }

  private static Caller jdk(String url, Duration timeout) {
    var client = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
    var request = HttpRequest.newBuilder(URI.create(url)).timeout(timeout).build();
    return stream -> client.send(request, BodyHandlers.ofString());
  }

  private static Caller openAi(String url, Duration timeout) {
    var client =
        OpenAIOkHttpClient.builder()
            .baseUrl(url)
            .apiKey("dummy")
            .maxRetries(0)
            .timeout(timeout)
            .build();
    var chat = ChatCompletionCreateParams.builder().model("model").addUserMessage("Hi").build();
    return stream -> {
      if (!stream) {
        return client.chat().completions().create(chat);
      }
      try (var chunks = client.chat().completions().createStreaming(chat)) {
        return chunks.stream().toList();
      }
    };
  }

  private static Caller spring(String url, Duration timeout) {
    var requests = new SimpleClientHttpRequestFactory();
    requests.setReadTimeout(timeout);
    var client = RestClient.builder().requestFactory(requests).baseUrl(url).build();
    return stream -> client.get().retrieve().body(String.class);
  }

  private static Caller stripe(String url, Duration timeout) {
    Stripe.enableTelemetry = false;
    var client =
        StripeClient.builder()
            .setApiBase(url)
            .setApiKey("sk_test_dummy")
            .setMaxNetworkRetries(0)
            .setReadTimeout((int) timeout.toMillis())
            .build();
    var payment = PaymentIntentCreateParams.builder().setAmount(100L).setCurrency("eur").build();
    return stream -> client.v1().paymentIntents().create(payment);
  }
}

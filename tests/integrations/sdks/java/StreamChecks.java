import static java.nio.charset.StandardCharsets.UTF_8;

import brama.client.BramaClient;
import brama.client.CallTimeoutException;
import brama.client.Circuit;
import brama.client.Outcome;
import com.openai.client.okhttp.OpenAIOkHttpClient;
import com.openai.core.http.StreamResponse;
import com.openai.errors.SseException;
import com.openai.models.chat.completions.ChatCompletionCreateParams;
import com.sun.net.httpserver.HttpServer;
import io.grpc.CallOptions;
import io.grpc.MethodDescriptor;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.inprocess.InProcessChannelBuilder;
import io.grpc.inprocess.InProcessServerBuilder;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.ServerCallStreamObserver;
import io.grpc.stub.ServerCalls;
import io.grpc.stub.StreamObserver;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/** Checks the guard of streams with OpenAI's SDK and gRPC, against servers in this process. */
final class StreamChecks {
  private static final Duration LIMIT = Duration.ofSeconds(2);
  private static final String CHUNK = "data: {\"id\":\"1\",\"choices\":[]}\n\n";
  private static final Map<String, String> ENDINGS =
      Map.of(
          "good", "data: [DONE]\n\n",
          "broken", "data: {\"error\":{\"message\":\"overloaded\"}}\n\n");
  private static final BlockingQueue<Outcome> OUTCOMES = new LinkedBlockingQueue<>();

  private interface Source {
    Stream<?> open(Circuit circuit, String ending);
  }

  private StreamChecks() {}

  public static void main(String[] arguments) {
    var builder = BramaClient.builder().standalone(true);
    try (var client = builder.onCall((name, outcome, took) -> OUTCOMES.add(outcome)).build()) {
      checkOpenAi(client.circuit("openai"));
      checkGrpc(client.circuit("grpc"));
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
    System.exit(0); // The libraries have threads that are no daemons.
  }

  private static void check(Circuit circuit, Source source, Class<?> errorOfLibrary) {
    ResultChecks.expect(1, read(source, circuit, "good"), "a good stream");
    ResultChecks.expect(Outcome.SUCCESS, OUTCOMES.poll(), "a good stream");
    ResultChecks.expect(errorOfLibrary, read(source, circuit, "broken"), "a broken stream");
    ResultChecks.expect(Outcome.FAILURE, OUTCOMES.poll(), "a broken stream");
    Object silence = read(source, circuit.withStreamTimeout(LIMIT), "silent");
    ResultChecks.expect(CallTimeoutException.class, silence, "a silent stream");
    // On a busy machine, a pause of the process can excuse the timeout.
    Outcome outcome = OUTCOMES.remove();
    ResultChecks.expect(true, List.of(Outcome.FAILURE, Outcome.IGNORED).contains(outcome), outcome);
  }

  /** Returns the number of items, or the type of the error. */
  private static Object read(Source source, Circuit circuit, String ending) {
    try (Stream<?> items = source.open(circuit, ending)) {
      return items.toList().size();
    } catch (RuntimeException error) {
      return error.getClass();
    }
  }

  private static void checkOpenAi(Circuit model) throws IOException {
    var server = HttpServer.create(new InetSocketAddress(InetAddress.ofLiteral("127.0.0.1"), 0), 0);
    server.createContext(
        "/",
        exchange -> {
          String ending = ENDINGS.get(exchange.getRequestHeaders().getFirst("Ending"));
          exchange.getRequestBody().readAllBytes();
          exchange.sendResponseHeaders(200, 0);
          exchange
              .getResponseBody()
              .write((CHUNK + (ending == null ? "" : ending)).getBytes(UTF_8));
          exchange.getResponseBody().flush();
          if (ending != null) {
            exchange.close();
          }
        });
    server.start();
    String url = "http://127.0.0.1:" + server.getAddress().getPort();
    var ai = OpenAIOkHttpClient.builder().baseUrl(url).apiKey("dummy").maxRetries(0).build();
    Source source =
        (circuit, ending) -> {
          var chat = ChatCompletionCreateParams.builder().model("model").addUserMessage("Hi");
          var request = chat.putAdditionalHeader("Ending", ending).build();
          return circuit.stream(
              () -> ai.chat().completions().createStreaming(request), StreamResponse::stream);
        };
    check(model, source, SseException.class);
    server.stop(0);
  }

  private static void checkGrpc(Circuit orders) throws Exception {
    var method =
        MethodDescriptor.newBuilder(new Text(), new Text())
            .setType(MethodDescriptor.MethodType.SERVER_STREAMING)
            .setFullMethodName("shop/orders")
            .build();
    var cancelled = new CountDownLatch(1);
    ServerCalls.ServerStreamingMethod<String, String> handler =
        (ending, out) -> answer(ending, out, cancelled);
    var service =
        ServerServiceDefinition.builder("shop")
            .addMethod(method, ServerCalls.asyncServerStreamingCall(handler))
            .build();
    var server = InProcessServerBuilder.forName("shop").addService(service).build().start();
    var channel = InProcessChannelBuilder.forName("shop").build();
    Source source =
        (circuit, ending) ->
            circuit.iterate(
                () ->
                    ClientCalls.blockingServerStreamingCall(
                        channel, method, CallOptions.DEFAULT, ending));
    check(orders, source, StatusRuntimeException.class);
    ResultChecks.expect(true, cancelled.await(1, TimeUnit.MINUTES), "the timeout cancels the call");
    channel.shutdownNow();
    server.shutdownNow();
  }

  private static void answer(String ending, StreamObserver<String> out, CountDownLatch cancelled) {
    out.onNext("order");
    switch (ending) {
      case "good" -> out.onCompleted();
      case "broken" -> out.onError(Status.UNAVAILABLE.asException());
      default -> ((ServerCallStreamObserver<String>) out).setOnCancelHandler(cancelled::countDown);
    }
  }

  private static final class Text implements MethodDescriptor.Marshaller<String> {
    @Override
    public InputStream stream(String text) {
      return new ByteArrayInputStream(text.getBytes(UTF_8));
    }

    @Override
    public String parse(InputStream bytes) {
      return new Scanner(bytes, UTF_8).next();
    }
  }
}

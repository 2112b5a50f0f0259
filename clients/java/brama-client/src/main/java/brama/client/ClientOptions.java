package brama.client;

import brama.client.ClientBuilder.CallListener;
import brama.client.ClientBuilder.Unreachable;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/** What a program has set in its builder. For a null option, {@link Settings} has a default. */
final class ClientOptions {
  Map<String, String> variables = System.getenv();
  @Nullable List<String> endpoints;
  @Nullable Boolean standalone;
  @Nullable Boolean stream;
  @Nullable Path ca;
  @Nullable Path cert;
  @Nullable Path key;
  @Nullable SSLContext sslContext;
  @Nullable String token;
  @Nullable Path tokenFile;
  @Nullable String service;
  @Nullable Duration timeout;
  Duration acquireTimeout = Duration.ofSeconds(1);
  @Nullable Boolean typeOnlyReasons;
  @Nullable Boolean warnUnseen;
  boolean followDeployment;
  Duration reportInterval = Duration.ofSeconds(1);
  Duration unreachableAfter = Duration.ofSeconds(3);
  Unreachable onUnreachable = Unreachable.LOCAL;
  boolean flushAtExit = true;
  @Nullable CallListener onCall;
  Consumer<Boolean> onConnectivity = online -> {};
}

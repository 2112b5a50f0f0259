package brama.client.internal.base;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/** What a program has set in its builder. For a null option, {@link Settings} has a default. */
public final class ClientOptions {
  public Map<String, String> variables = System.getenv();
  public @Nullable List<String> endpoints;
  public @Nullable Boolean standalone;
  public @Nullable Boolean stream;
  public @Nullable Path ca;
  public @Nullable Path cert;
  public @Nullable Path key;
  public @Nullable SSLContext sslContext;
  public @Nullable String token;
  public @Nullable Path tokenFile;
  public @Nullable String service;
  public @Nullable Duration timeout;
  public Duration acquireTimeout = Duration.ofSeconds(1);
  public @Nullable Boolean typeOnlyReasons;
  public @Nullable Boolean warnUnseen;
  public @Nullable Boolean followDeployment;
  public Duration reportInterval = Duration.ofSeconds(1);
  public Duration unreachableAfter = Duration.ofSeconds(3);
  public OfflineChoice onUnreachable = OfflineChoice.LOCAL;
  public boolean flushAtExit = true;
  public @Nullable CallHook onCall;
  public @Nullable Telemetry telemetry;
  public Consumer<Boolean> onConnectivity = online -> {};
}

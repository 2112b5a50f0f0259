package brama.client;

import brama.client.internal.api.Client;
import brama.client.internal.base.Checks;
import brama.client.internal.base.ClientOptions;
import brama.client.internal.base.OfflineChoice;
import brama.client.internal.base.Settings;
import brama.client.internal.outcome.ReasonRedactor;
import brama.client.internal.session.ClientRuntime;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import javax.net.ssl.SSLContext;

/** The settings of a client. Each one wins over its variable. */
public final class ClientBuilder extends FailureOptions<ClientBuilder> {
  /** What decides about calls while the cluster cannot. */
  public enum Unreachable {
    /** A breaker in the process, which begins in the last known state. */
    LOCAL,
    ALLOW,
    REJECT
  }

  /** Learns the outcome of each call. */
  @FunctionalInterface
  public interface CallListener {
    void onCall(CircuitName circuit, Outcome outcome, Duration duration);
  }

  final ClientOptions options = new ClientOptions();

  ClientBuilder() {}

  @Override
  ClientBuilder self() {
    return this;
  }

  /** Reads the variables {@code BRAMA_*} from this map, and not from the environment. */
  public ClientBuilder variables(Map<String, String> variables) {
    options.variables = Map.copyOf(variables);
    return this;
  }

  /** Names the nodes as {@code host:port} or {@code https://host:port}, also with commas. */
  public ClientBuilder endpoints(String... endpoints) {
    options.endpoints = List.of(endpoints);
    return this;
  }

  /** Sets whether the client works without a cluster, with a simple breaker for each circuit. */
  public ClientBuilder standalone(boolean on) {
    options.standalone = on;
    return this;
  }

  /** Sets whether a stream brings the states. Turn it off behind proxies that buffer. */
  public ClientBuilder stream(boolean on) {
    options.stream = on;
    return this;
  }

  /** Turns TLS on, with the CA in this PEM file. New connections read all files again. */
  public ClientBuilder ca(Path file) {
    options.ca = file;
    return this;
  }

  /** Sets the PEM files of a client certificate and of its key in PKCS #8, PKCS #1 or SEC 1. */
  public ClientBuilder certificate(Path cert, Path key) {
    options.cert = cert;
    options.key = key;
    return this;
  }

  /** Turns TLS on, with this context in the place of the PEM files. */
  public ClientBuilder sslContext(SSLContext context) {
    options.sslContext = context;
    return this;
  }

  /** Sets a token with the role {@code report}. */
  public ClientBuilder token(String token) {
    options.token = token;
    return this;
  }

  /** Sets a file with the token, which can be replaced at any time. It wins over a token. */
  public ClientBuilder tokenFile(Path file) {
    options.tokenFile = file;
    return this;
  }

  /** Names the program for the nodes. The default is its main class, or its jar. */
  public ClientBuilder service(String service) {
    options.service = service;
    return this;
  }

  /**
   * Sets whether declared policies replace those that older processes of the service declared. By
   * default they do if the program states its {@link #service}.
   */
  public ClientBuilder followDeployment(boolean on) {
    options.followDeployment = on;
    return this;
  }

  /** Sets the limit for requests, {@code flush} and {@code close}. The default is 5 s. */
  public ClientBuilder timeout(Duration timeout) {
    options.timeout = Checks.positive("timeout", timeout);
    return this;
  }

  /** Sets the longest wait of a call. The default is 1 s. */
  public ClientBuilder acquireTimeout(Duration timeout) {
    options.acquireTimeout = Checks.positive("acquireTimeout", timeout);
    return this;
  }

  /**
   * Sets whether the reason of an error has only its type and its codes, as it does by default.
   * With false, the whole fleet can read the first line of its message.
   */
  public ClientBuilder typeOnlyReasons(boolean on) {
    options.typeOnlyReasons = on;
    return this;
  }

  /**
   * Sets whether the client warns, once for each type, of a result whose end it cannot see, such as
   * the stream of a model. It does by default.
   */
  public ClientBuilder warnUnseen(boolean on) {
    options.warnUnseen = on;
    return this;
  }

  /** Sets how long outcomes wait that cannot change a decision. The default is 1 s. */
  public ClientBuilder reportInterval(Duration interval) {
    options.reportInterval = Checks.positive("reportInterval", interval);
    return this;
  }

  /** Sets the time without a node after which the client is offline. The default is 3 s. */
  public ClientBuilder unreachableAfter(Duration time) {
    options.unreachableAfter = Checks.positive("unreachableAfter", time);
    return this;
  }

  /** Sets what decides offline, and about circuits that the cluster refuses. */
  public ClientBuilder onUnreachable(Unreachable choice) {
    options.onUnreachable = OfflineChoice.valueOf(choice.name());
    return this;
  }

  /** Sets whether a shutdown hook of the JVM reports the last outcomes. It does by default. */
  public ClientBuilder flushAtExit(boolean on) {
    options.flushAtExit = on;
    return this;
  }

  /** Sets a hook for each outcome. It runs in the caller, and its exceptions are logged. */
  public ClientBuilder onCall(CallListener listener) {
    options.onCall = listener == null ? null : listener::onCall;
    return this;
  }

  /** Sets a hook that learns in the background whether the client is online. */
  public ClientBuilder onConnectivity(Consumer<Boolean> listener) {
    options.onConnectivity = listener;
    return this;
  }

  /** Returns whether an option or a variable names endpoints, or makes the client standalone. */
  public boolean isConfigured() {
    return Settings.isConfigured(options);
  }

  /**
   * Returns a client, which connects in the background.
   *
   * @throws IllegalArgumentException if a setting is invalid, a file cannot be used, or the client
   *     has no endpoints and is not standalone
   */
  public BramaClient build() {
    return assemble().start();
  }

  /** Returns a client whose threads are not started. */
  Client assemble() {
    var constructors = new Constructors();
    return new Client(new ClientRuntime(settings(), constructors), constructors);
  }

  Settings settings() {
    return new Settings(options, failureRules(), new ReasonRedactor());
  }
}

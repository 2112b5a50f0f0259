package brama.client.internal.base;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.SECOND;
import static java.util.Objects.requireNonNullElse;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.function.Consumer;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;
import org.jspecify.annotations.Nullable;

/**
 * The validated settings of a client. An option of the builder overrides its environment variable.
 * Times are in nanoseconds.
 */
public final class Settings {
  private static final Pattern ENDPOINT =
      Pattern.compile("(?:(https?)://)?(\\[[\\da-f:.]+]|[\\w.-]+)(?::(\\d{1,5}))?/?");
  private static final Pattern TIME =
      Pattern.compile(
          "(\\d+(?:\\.\\d+)?) *(?:(ms|msec|millis)|(s|secs?|seconds?)|m|mins?|minutes?)(?![a-z]) *");

  /** The address of a node. A host that is an IPv6 address has its brackets. */
  public record Endpoint(String host, int port, boolean tls) {
    public boolean keepsSecrets() {
      return tls || host.matches("localhost|\\[::1]|127(\\.\\d+){3}");
    }

    @Override
    public String toString() {
      return host + ":" + port;
    }
  }

  /** Empty for a standalone client. */
  public final List<Endpoint> endpoints = new ArrayList<>();

  public final @Nullable Path ca;
  public final @Nullable Path cert;
  public final @Nullable Path key;
  public final @Nullable SSLContext sslContext;
  public final @Nullable Path tokenFile;
  public final String token;
  public final boolean stream;
  public final String service;

  /** Unrelated programs can have the same default name, such as that of a launcher. */
  public final boolean hasStatedService;

  public final long timeout;
  public final long acquireTimeout;
  public final long reportInterval;
  public final long unreachableAfter;
  public final OfflineChoice onUnreachable;
  public final boolean typeOnlyReasons;
  public final @Nullable Boolean followDeployment;
  public final boolean flushAtExit;
  public final boolean warnUnseen;
  public final @Nullable CallHook onCall;
  public final @Nullable Telemetry telemetry;
  public final Consumer<Boolean> onConnectivity;

  public final FailureRules failureRules;
  public final Redactor redactor;

  public Settings(ClientOptions options, FailureRules failureRules, Redactor redactor) {
    this.failureRules = failureRules;
    this.redactor = redactor;
    Checks.require(
        isConfigured(options),
        "no endpoints: set them, or BRAMA_ENDPOINTS. To work without a cluster, "
            + "use standalone(true) or BRAMA_STANDALONE=1");
    ca = file(options, options.ca, "CA");
    cert = file(options, options.cert, "CERT");
    key = file(options, options.key, "KEY");
    sslContext = options.sslContext;
    tokenFile =
        options.token != null ? options.tokenFile : file(options, options.tokenFile, "TOKEN_FILE");
    token = requireNonNullElse(options.token, variable(options, "TOKEN", ""));
    if (!isStandalone(options)) {
      boolean tls = ca != null || sslContext != null;
      endpointsOf(options).forEach(text -> endpoints.add(parse(text, tls, redactor)));
    }
    stream = requireNonNullElse(options.stream, flag(options, "STREAM", true));
    service = requireNonNullElse(options.service, variable(options, "SERVICE", program()));
    hasStatedService =
        !requireNonNullElse(options.service, variable(options, "SERVICE", "")).isEmpty();
    timeout =
        options.timeout != null
            ? Checks.nanos(options.timeout)
            : time(variable(options, "TIMEOUT", "5s"));
    acquireTimeout = Checks.nanos(options.acquireTimeout);
    reportInterval = Checks.nanos(options.reportInterval);
    unreachableAfter = Checks.nanos(options.unreachableAfter);
    onUnreachable = options.onUnreachable;
    String reasons = variable(options, "REASONS", "type");
    Checks.require(reasons.matches("text|type"), "BRAMA_REASONS must be text or type");
    typeOnlyReasons = requireNonNullElse(options.typeOnlyReasons, reasons.equals("type"));
    followDeployment = options.followDeployment;
    flushAtExit = options.flushAtExit;
    warnUnseen = requireNonNullElse(options.warnUnseen, flag(options, "WARN_UNSEEN", true));
    onCall = options.onCall;
    telemetry = options.telemetry;
    onConnectivity = options.onConnectivity;
  }

  /** Returns whether an option or a variable names endpoints, or makes the client standalone. */
  public static boolean isConfigured(ClientOptions options) {
    return isStandalone(options) || !endpointsOf(options).isEmpty();
  }

  private static boolean isStandalone(ClientOptions options) {
    return options.standalone != null ? options.standalone : flag(options, "STANDALONE", false);
  }

  private static List<String> endpointsOf(ClientOptions options) {
    List<String> lists =
        requireNonNullElse(options.endpoints, List.of(variable(options, "ENDPOINTS", "")));
    return Stream.of(String.join(",", lists).split(","))
        .map(String::strip)
        .filter(text -> !text.isEmpty())
        .distinct()
        .toList();
  }

  private static String variable(ClientOptions options, String name, String absent) {
    String value = options.variables.getOrDefault("BRAMA_" + name, "");
    return value.isEmpty() ? absent : value;
  }

  private static @Nullable Path file(ClientOptions options, @Nullable Path chosen, String name) {
    String variable = variable(options, name, "");
    return chosen != null || variable.isEmpty() ? chosen : Path.of(variable);
  }

  private static boolean flag(ClientOptions options, String name, boolean absent) {
    String value = variable(options, name, String.valueOf(absent)).toLowerCase(Locale.ROOT);
    Checks.require(value.matches("true|1|false|0"), "BRAMA_" + name + " must be true or false");
    return value.matches("true|1");
  }

  private static Endpoint parse(String text, boolean tls, Redactor redactor) {
    String hint =
        "the endpoint " + redactor.clean(text) + " must be host:port or https://host:port";
    Matcher parts = ENDPOINT.matcher(text.toLowerCase(Locale.ROOT));
    Checks.require(parts.matches() && (parts.group(1) != null || parts.group(3) != null), hint);
    boolean https = "https".equals(parts.group(1));
    int port = Integer.parseInt(requireNonNullElse(parts.group(3), https ? "443" : "80"));
    Checks.require(port >= 1 && port <= 65_535, hint);
    return new Endpoint(parts.group(2), port, tls || https);
  }

  private static long time(String text) {
    double total = 0;
    Matcher part = TIME.matcher(text.strip());
    while (part.find()) {
      long unit = part.group(2) != null ? MILLI : part.group(3) != null ? SECOND : 60 * SECOND;
      total += Double.parseDouble(part.group(1)) * (double) unit;
    }
    Checks.require(
        total >= 1 && part.replaceAll("").isEmpty(),
        "BRAMA_TIMEOUT must be a time such as 5s or 500ms");
    return Checks.nanos(Duration.ofNanos((long) total));
  }

  /** Returns the main class, or the jar without its version: all releases need the same name. */
  private static String program() {
    String command = System.getProperty("sun.java.command", "java");
    String jar = System.getProperty("java.class.path", "");
    String name = jar.endsWith(".jar") && command.startsWith(jar) ? jar : command.split(" ", 2)[0];
    return name.replaceFirst(".*[/\\\\]", "").replaceFirst("([-_]v?\\d.*)?\\.[jw]ar$", "");
  }
}

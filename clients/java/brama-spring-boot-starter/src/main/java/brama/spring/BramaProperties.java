package brama.spring;

import brama.resilience4j.Sharing;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties {@code brama.*}. A misspelt one stops the start. Null leaves a setting to the
 * client's default.
 *
 * @param endpoints the nodes, as {@code host:port} or {@code https://host:port}
 * @param ca the PEM file with the CA of the cluster, which turns TLS on
 * @param cert the PEM file of a client certificate
 * @param key the PEM file with the key of that certificate
 * @param token a token with the role {@code report}, or {@code operate} for manual transitions
 * @param tokenFile a file with the token, which can be replaced at any time
 * @param service the name of the application for the nodes; null for its name in Spring
 * @param scope the scope of the circuits; null for the application's name, empty for none
 * @param sharing how the breakers are shared that {@code breakers} does not name
 * @param breakers how single breakers are shared, by their names
 * @param followDeployment whether the configuration of a newer process replaces the policy
 * @param timeout the limit for requests, and for the last report at a shutdown
 * @param acquireTimeout the longest wait of a call for the cluster
 * @param unreachableAfter the time without a node after which the process decides alone
 * @param reasons what the fleet learns about an exception
 * @param stream whether a stream brings the states; false for proxies that buffer
 * @param standalone true keeps all breakers local, as if there were no endpoints
 * @param transitions which transitions by hand change the fleet
 * @param warnUnseen whether a result whose end the client cannot see causes a warning
 */
@ConfigurationProperties(prefix = "brama", ignoreUnknownFields = false)
public record BramaProperties(
    @DefaultValue List<String> endpoints,
    @Nullable String ca,
    @Nullable String cert,
    @Nullable String key,
    @Nullable String token,
    @Nullable String tokenFile,
    @Nullable String service,
    @Nullable String scope,
    @DefaultValue("shared") Sharing sharing,
    @DefaultValue Map<String, Sharing> breakers,
    @Nullable Boolean followDeployment,
    @Nullable Duration timeout,
    @Nullable Duration acquireTimeout,
    @Nullable Duration unreachableAfter,
    @Nullable Reasons reasons,
    @Nullable Boolean stream,
    @Nullable Boolean standalone,
    @DefaultValue("after-start") Transitions transitions,
    @Nullable Boolean warnUnseen) {

  /** Which calls of {@code transitionTo..} and {@code reset} change the fleet. */
  public enum Transitions {
    /** All but those while Spring creates its beans or starts the application. */
    AFTER_START,
    /** None. */
    LOCAL,
    /** All. */
    SHARED
  }

  /** What the reason of a failure has. */
  public enum Reasons {
    /** The first line of the exception's message, without the secrets that patterns find. */
    TEXT,
    /** The type of the exception and its codes, such as an HTTP status. The default. */
    TYPE
  }

  /** Returns how a breaker is shared. Case does not matter, since variables lose it. */
  public Sharing sharingOf(String breaker) {
    Sharing exact = breakers.get(breaker);
    return exact != null
        ? exact
        : breakers.entrySet().stream()
            .filter(entry -> entry.getKey().equalsIgnoreCase(breaker))
            .map(Map.Entry::getValue)
            .findFirst()
            .orElse(sharing);
  }

  /** Leaves the token out. */
  @Override
  public String toString() {
    return "BramaProperties" + endpoints;
  }
}

package brama.resilience4j;

import static brama.resilience4j.Logging.LOG;
import static java.util.Objects.requireNonNull;

import brama.client.BramaClient;
import brama.client.Circuit;
import brama.client.CircuitBuilder;
import io.github.resilience4j.circuitbreaker.CircuitBreaker;
import io.github.resilience4j.circuitbreaker.CircuitBreaker.State;
import io.github.resilience4j.circuitbreaker.CircuitBreakerConfig;
import io.github.resilience4j.circuitbreaker.CircuitBreakerRegistry;
import io.github.resilience4j.core.ConfigurationNotFoundException;
import io.github.resilience4j.core.registry.AbstractRegistry;
import io.github.resilience4j.core.registry.RegistryEventConsumer;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.LongSupplier;
import java.util.function.Predicate;
import java.util.function.Supplier;

/**
 * A registry whose breakers share their state with those of equal name and scope in other
 * processes. No method of the registry waits for the cluster. The program still owns the client,
 * and closes it.
 */
public final class BramaCircuitBreakerRegistry
    extends AbstractRegistry<CircuitBreaker, CircuitBreakerConfig>
    implements CircuitBreakerRegistry {

  private final BramaClient client;
  private final String scope;
  private final Function<String, Sharing> sharing;
  private final Predicate<String> sharesTransition;
  private final Predicate<String> showsPauses;
  private final LongSupplier nanoTime;
  private final Set<String> warnings = ConcurrentHashMap.newKeySet();

  private BramaCircuitBreakerRegistry(Builder builder) {
    super(CircuitBreakerConfig.ofDefaults(), builder.consumers, builder.tags);
    client = builder.client;
    scope = builder.scope;
    sharing = builder.sharing;
    sharesTransition = builder.sharesTransition;
    showsPauses = builder.showsPauses;
    nanoTime = builder.nanoTime;
    configurations.putAll(builder.configs);
    getEventPublisher()
        .onEntryRemoved(event -> detach(event.getRemovedEntry()))
        .onEntryReplaced(event -> replaced(event.getOldEntry(), event.getNewEntry()));
  }

  /** Returns a builder, whose defaults are Resilience4j's configuration and no scope. */
  public static Builder builder(BramaClient client) {
    return new Builder(client);
  }

  /** The options of a registry. */
  public static final class Builder {
    private final BramaClient client;
    private final Map<String, CircuitBreakerConfig> configs = new HashMap<>();
    private final List<RegistryEventConsumer<CircuitBreaker>> consumers = new ArrayList<>();
    private Map<String, String> tags = Map.of();
    private String scope = "";
    private Function<String, Sharing> sharing = name -> Sharing.SHARED;
    private Predicate<String> sharesTransition = name -> true;
    private Predicate<String> showsPauses = name -> true;
    private LongSupplier nanoTime = System::nanoTime;

    private Builder(BramaClient client) {
      this.client = requireNonNull(client);
    }

    /** Sets the scope of the circuits, which separates them from those of other services. */
    public Builder scope(String scope) {
      this.scope = requireNonNull(scope);
      return this;
    }

    /** Sets the configuration of the breakers that name none. */
    public Builder defaultConfig(CircuitBreakerConfig config) {
      return config(DEFAULT_CONFIG, config);
    }

    /** Adds a named configuration. The name {@code default} sets the default one. */
    public Builder config(String name, CircuitBreakerConfig config) {
      configs.put(requireNonNull(name), requireNonNull(config, CONFIG_MUST_NOT_BE_NULL));
      return this;
    }

    /** Sets the tags that all breakers have. */
    public Builder tags(Map<String, String> tags) {
      this.tags = Map.copyOf(tags);
      return this;
    }

    /** Adds a consumer of the registry's events, such as Micrometer's publisher. */
    public Builder eventConsumer(RegistryEventConsumer<CircuitBreaker> consumer) {
      consumers.add(requireNonNull(consumer));
      return this;
    }

    /** Chooses by the name of a breaker how it is shared. The default is {@link Sharing#SHARED}. */
    public Builder sharing(Function<String, Sharing> sharing) {
      this.sharing = requireNonNull(sharing);
      return this;
    }

    /**
     * Chooses, at each {@code transitionTo..} and {@code reset} and by the name of the breaker,
     * whether it changes the fleet or only this process. By default, all change the fleet.
     */
    public Builder shareTransitions(Predicate<String> shares) {
      sharesTransition = requireNonNull(shares);
      return this;
    }

    /**
     * Chooses by the name of a breaker whether it shows OPEN while this process should make no
     * call: in a stop, beside the probes of others, and at its own threshold. By default, all do.
     * Any other breaker shows only the state of the circuit, and admits the same calls. Choose that
     * if OPEN fails a health check.
     */
    public Builder showPauses(Predicate<String> shows) {
      showsPauses = requireNonNull(shows);
      return this;
    }

    /** Lets a test supply the clock of probes and holds. */
    Builder nanoTime(LongSupplier nanoTime) {
      this.nanoTime = nanoTime;
      return this;
    }

    /** Returns a registry without breakers. */
    public BramaCircuitBreakerRegistry build() {
      return new BramaCircuitBreakerRegistry(this);
    }
  }

  /**
   * Lets the client forget the breakers, for a registry that ends before its client. They still
   * work, but publish a change of state only when they are used.
   */
  public void close() {
    entryMap.values().forEach(BramaCircuitBreakerRegistry::detach);
  }

  @Override
  public Set<CircuitBreaker> getAllCircuitBreakers() {
    return new HashSet<>(entryMap.values());
  }

  @Override
  public CircuitBreaker circuitBreaker(String name) {
    return circuitBreaker(name, getDefaultConfig());
  }

  @Override
  public CircuitBreaker circuitBreaker(String name, Map<String, String> tags) {
    return circuitBreaker(name, getDefaultConfig(), tags);
  }

  @Override
  public CircuitBreaker circuitBreaker(String name, CircuitBreakerConfig config) {
    return circuitBreaker(name, config, Map.of());
  }

  @Override
  public CircuitBreaker circuitBreaker(
      String name, CircuitBreakerConfig config, Map<String, String> tags) {
    return circuitBreaker(name, () -> config, tags);
  }

  @Override
  public CircuitBreaker circuitBreaker(String name, String configName) {
    return circuitBreaker(name, configName, Map.of());
  }

  @Override
  public CircuitBreaker circuitBreaker(String name, String configName, Map<String, String> tags) {
    return circuitBreaker(
        name,
        () ->
            getConfiguration(configName)
                .orElseThrow(() -> new ConfigurationNotFoundException(configName)),
        tags);
  }

  @Override
  public CircuitBreaker circuitBreaker(String name, Supplier<CircuitBreakerConfig> config) {
    return circuitBreaker(name, config, Map.of());
  }

  @Override
  public CircuitBreaker circuitBreaker(
      String name, Supplier<CircuitBreakerConfig> config, Map<String, String> tags) {
    return computeIfAbsent(
        name,
        () -> {
          CircuitBreakerConfig given = requireNonNull(config, SUPPLIER_MUST_NOT_BE_NULL).get();
          return create(name, requireNonNull(given, CONFIG_MUST_NOT_BE_NULL), getAllTags(tags));
        });
  }

  private CircuitBreaker create(
      String name, CircuitBreakerConfig config, Map<String, String> tags) {
    Sharing choice = sharing.apply(name);
    Consumer<String> warn = problem -> warnOnce(name, problem);
    if (choice == Sharing.LOCAL || !canShareInitialState(config, warn)) {
      return CircuitBreaker.of(name, config, tags);
    }
    Circuit circuit;
    try {
      CircuitBuilder builder = client.circuitBuilder(name).scope(scope);
      if (choice != Sharing.NO_POLICY) {
        builder.policy(Policies.of(config, choice == Sharing.ADAPTIVE, warn));
      }
      circuit = builder.build();
    } catch (IllegalArgumentException refusal) {
      LOG.log(Level.WARNING, Logging.label(name) + " stays local: " + refusal.getMessage());
      return CircuitBreaker.of(name, config, tags);
    }
    boolean ownRules = choice == Sharing.SHARED;
    return new SharedBreaker(
        config,
        tags,
        client,
        circuit,
        ownRules,
        showsPauses.test(name),
        sharesTransition,
        nanoTime);
  }

  /** The start of one process must not change the state of the fleet. */
  private static boolean canShareInitialState(CircuitBreakerConfig config, Consumer<String> warn) {
    State initial = Configs.initialState(config);
    if (Phase.isMode(initial)) {
      warn.accept(
          "initialState "
              + initial
              + " cannot be shared, so the breaker stays local. `brama mode` sets a mode for the"
              + " fleet");
      return false;
    }
    if (initial != State.CLOSED) {
      warn.accept("initialState " + initial + " is ignored: a process begins in the fleet's state");
    }
    return true;
  }

  /** Many breakers can have one configuration, so the warning names only the first. */
  private void warnOnce(String name, String problem) {
    if (warnings.add(problem)) {
      String subject = Logging.label(name) + ", and any other with this setting: ";
      LOG.log(Level.WARNING, subject + problem + ".");
    }
  }

  private void replaced(CircuitBreaker old, CircuitBreaker next) {
    if (!old.equals(next)) {
      detach(old);
    }
    if (old instanceof SharedBreaker && !(next instanceof SharedBreaker)) {
      warnOnce(old.getName(), "it is replaced by one that stays local");
    }
  }

  private static void detach(CircuitBreaker breaker) {
    if (breaker instanceof SharedBreaker shared) {
      shared.detach();
    }
  }
}

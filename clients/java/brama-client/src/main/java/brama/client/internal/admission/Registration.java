package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static java.util.Objects.requireNonNullElse;

import brama.client.internal.admission.context.GateContext;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.ObjLongConsumer;
import org.jspecify.annotations.Nullable;

/**
 * Creates a circuit in the cluster, with the policy that the program has declared. Needs the gate's
 * lock. See "Register" in docs/internals/protocol.md.
 */
public final class Registration {
  /**
   * The options of a {@code CircuitBuilder}. A null {@code followDeployment} leaves it to the
   * client.
   */
  public record Declaration(
      @Nullable Json policy, @Nullable Boolean followDeployment, Map<String, String> metadata) {
    public boolean isEmpty() {
      return policy == null && followDeployment == null && metadata.isEmpty();
    }
  }

  /** After the cluster has refused a registration, the client waits so long before the next one. */
  private static final long REFUSAL_PAUSE = 10 * SECOND;

  /** The options that a standalone client applies. It warns of all others. */
  private static final Set<String> LOCAL_OPTIONS =
      Set.of(
          "max_attempts", "expiry", "failure_rate_threshold", "minimum_calls", "window", "classes");

  private static final String ONLY_THE_FIRST =
      " keeps the policy that this process declared first. The next process that starts can change it";

  private final GateState gate;
  private final ObjLongConsumer<Json> setView;

  /** The kinds of notes that have been logged. */
  private final Set<String> noted = new HashSet<>();

  private volatile @Nullable Json policy;
  private Map<String, String> metadata = Map.of();

  private volatile boolean follows;

  /** Whether the program has not asked to follow. The node then decides whether it may. */
  private boolean byDefault;

  /** Whether the cluster has answered the request to follow. Later registrations leave it out. */
  private volatile boolean hasFollowed;

  /** The cluster ignores a second policy of one process without a note, so the client warns. */
  private @Nullable Json firstFollowed;

  /** The revision of the last view in which the circuit existed, or 0 if there was none. */
  private long seen;

  /**
   * Until when calls wait for the registration. 0 without one; {@code NEVER} until a call waits.
   */
  private long awaitUntil;

  /** The earliest time for the next registration, after a refusal. */
  private long retryAt;

  private boolean unregistered;

  private boolean wasMissing;

  Registration(GateState gate, ObjLongConsumer<Json> setView) {
    this.gate = gate;
    this.setView = setView;
  }

  Json policy() {
    return requireNonNullElse(policy, Json.EMPTY);
  }

  /**
   * Returns whether the cluster lacks the declared policy, so the gate must stay. Needs no lock.
   */
  public boolean hasOnlyCopy() {
    return policy != null
        && (gate.context.status.isAlone() || gate.view.isMissing() || (follows && !hasFollowed));
  }

  public void declare(Declaration options, long now) {
    GateContext context = gate.context;
    Json declared = options.policy;
    gate.declared = true;
    Boolean chosen = options.followDeployment;
    if (chosen == null && declared != null) {
      chosen = context.settings.followDeployment;
    }
    boolean unstated = chosen == null;
    boolean follow =
        requireNonNullElse(chosen, declared != null && context.settings.hasStatedService);
    metadata = options.metadata.isEmpty() ? metadata : options.metadata;
    if ((declared != null && !declared.equals(policy))
        || (follow && (!follows || (byDefault && !unstated)))) {
      policy = declared != null ? declared : policy();
      follows = follow;
      byDefault = unstated;
      hasFollowed = false;
      retryAt = 0;
      // A missing circuit takes its rules from the declared policy.
      if (gate.view.isMissing()) {
        setView.accept(gate.view.json, gate.view.receivedAt);
      }
      if (context.status.standalone) {
        warnOfIgnoredOptions();
      } else if (!unregistered) {
        context.uplink.register(gate.name);
      }
    }
    if (seen == 0 && !context.status.isAlone()) {
      request(now);
    }
  }

  /** Asks for the registration of a missing circuit. Returns until when calls wait for it. */
  long await(long now) {
    request(now);
    awaitUntil = Math.min(awaitUntil, now + gate.context.settings.acquireTimeout);
    return awaitUntil;
  }

  boolean wouldAwait(long now) {
    return now < awaitUntil || canRequest(now);
  }

  private boolean canRequest(long now) {
    return !unregistered && awaitUntil == 0 && now >= retryAt;
  }

  private void request(long now) {
    if (canRequest(now)) {
      awaitUntil = NEVER;
      gate.context.uplink.register(gate.name);
    }
  }

  /** Returns the entry by which a request asks for this circuit's view, and can register it. */
  public Json wanted(boolean withTag, boolean registers) {
    Json wanted = Json.of("name", Json.of(gate.name), "seen", seen);
    wanted.put("tag", withTag && !gate.view.isMissing() ? gate.tag : null);
    if (registers && !unregistered && Clock.read() >= retryAt) {
      Json register = Json.of("policy", policy, "metadata", metadata);
      wanted.put(
          "register",
          register.put(
              byDefault ? "follow_by_default" : "follow", (follows && !hasFollowed) ? true : null));
    }
    return wanted;
  }

  /** Returns whether the field {@code register} of such an entry asks to follow. */
  public static boolean asksToFollow(Json register) {
    return register.is("follow") || register.is("follow_by_default");
  }

  /** Notes that the program wants the circuit, even if somebody has unregistered it. */
  public void insist() {
    seen = 0;
    retryAt = 0;
    unregistered = false;
  }

  void onView(long revision, boolean removed) {
    boolean missing = gate.view.isMissing();
    hasFollowed = hasFollowed && !missing;
    firstFollowed = missing ? null : firstFollowed;
    unregistered = missing && (unregistered || removed);
    if (!missing) {
      seen = revision;
    }
    if (unregistered || !missing) {
      retryAt = 0;
      awaitUntil = 0;
    }
    // The circuit exists again, but an older process may have registered it with an older policy.
    // So send the policy of this process again.
    if (wasMissing && !missing && follows && !hasFollowed) {
      gate.context.uplink.register(gate.name);
    }
    wasMissing = missing;
    // A view can arrive before the program has made a handle. Register only after that, or the
    // circuit would be created without the program's policy.
    if (missing && seen == 0 && gate.declared) {
      request(Clock.read());
    }
  }

  public void onFollowed(Json sent) {
    hasFollowed = hasFollowed || sent.equals(policy());
    // The note "refused" says that a policy did not apply. The next one then counts as the first.
    if (firstFollowed == null
        || noted.contains("refused")
        || (byDefault && noted.contains("kept"))) {
      firstFollowed = sent;
    } else if (!sent.equals(firstFollowed)) {
      gate.context.log.warnOnce("the circuit " + gate.name + ONLY_THE_FIRST);
    }
  }

  /** Returns whether to log a note of this kind. That is true at most once for each kind. */
  public boolean takeNote(String kind, boolean askedToFollow) {
    // Only the first registration asks to follow, so later ones can get `kept` without a fault.
    boolean misleads = follows && kind.equals("kept") && !(byDefault && askedToFollow);
    return !misleads && noted.add(kind);
  }

  public void onRefused(long now) {
    retryAt = now + REFUSAL_PAUSE;
    awaitUntil = 0;
  }

  void onNewCluster() {
    insist();
    hasFollowed = false;
    firstFollowed = null;
    if (follows) {
      gate.context.uplink.register(gate.name);
    }
  }

  private void warnOfIgnoredOptions() {
    // Name each option as the program knows it. The values false and "fixed" turn nothing on.
    for (var option : policy().map().entrySet()) {
      String name = option.getKey().replaceFirst("_ms$", "");
      name =
          name.equals("window") && policy().object(name).has("calls") ? "a window of calls" : name;
      if (!LOCAL_OPTIONS.contains(name) && !List.of(false, "fixed").contains(option.getValue())) {
        gate.context.log.warnOnce(
            "a standalone client ignores " + name + ", which needs a cluster");
      }
    }
  }
}

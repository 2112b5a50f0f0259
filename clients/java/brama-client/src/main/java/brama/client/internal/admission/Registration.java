package brama.client.internal.admission;

import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;
import static java.util.Objects.requireNonNullElse;

import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/**
 * Creates a circuit in the cluster, with the policy that the program has declared. Needs the lock
 * of the circuit's {@link Gate}.
 *
 * <p>The cluster counts the calls of a circuit only after a client has <i>registered</i> it, with
 * the policy that the program declares. Until then the circuit is <i>missing</i>. The cluster
 * removes idle circuits, so a later call can have to register the circuit again. A circuit that
 * somebody has <i>unregistered</i> on purpose must stay gone. For that, the client sends {@code
 * seen}: the <i>revision</i> (the position in the cluster's log) at which it last saw the circuit
 * exist.
 *
 * <p>An existing circuit keeps its policy, unless the declared policy <i>follows the
 * deployment</i>. Then the policy of the newest process wins. For example, a rollout changes {@code
 * max_attempts} from 5 to 10. The first new process sets 10, and a process that started earlier
 * cannot set 5 again.
 *
 * <p>If a declared policy does not apply, the node's answer has a <i>note</i> that says why. The
 * client logs each kind of note once for a circuit.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: what a node of the cluster tells this client about a circuit: whether to admit calls,
 *       and when to report them.
 *   <li>handle: the object through which the program uses a circuit. Several handles can share one
 *       gate.
 *   <li>standalone: the client is set to work without any cluster, as in tests.
 * </ul>
 *
 * <p>See "Register" in docs/internals/protocol.md.
 */
public final class Registration {
  /**
   * What the program has said about a circuit when it has made a handle.
   *
   * @param policy null if it has declared none
   * @param followDeployment null for the setting of the client
   * @param metadata the labels with which a missing circuit is registered
   */
  public record Declaration(
      @Nullable Json policy, @Nullable Boolean followDeployment, Map<String, String> metadata) {
    public boolean isEmpty() {
      return policy == null && followDeployment == null && metadata.isEmpty();
    }
  }

  private static final long REFUSAL_PAUSE = 10 * SECOND;
  private static final Set<String> LOCAL_OPTIONS =
      Set.of(
          "max_attempts", "expiry", "failure_rate_threshold", "minimum_calls", "window", "classes");

  private static final String ONLY_THE_FIRST =
      " keeps the policy that this process declared first. The next process that starts can change it";

  private final Gate gate;
  private final Set<String> noted = new HashSet<>();
  private volatile @Nullable Json policy;
  private Map<String, String> metadata = Map.of();
  private volatile boolean follows;

  /** Whether the cluster has answered a registration of this policy with {@code follow}. */
  private volatile boolean hasFollowed;

  /**
   * The first policy that this process has sent to follow the deployment. The cluster ignores a
   * later one without a note, so the client itself warns of it.
   */
  private @Nullable Json firstFollowed;

  /** The revision of the last view in which the circuit existed. */
  private long seen;

  /**
   * Until this time, calls wait for the answer. It is 0 without a request, and {@code NEVER} until
   * a call waits.
   */
  private long awaitUntil;

  private long retryAt;
  private boolean unregistered;
  private boolean wasMissing;

  Registration(Gate gate) {
    this.gate = gate;
  }

  Json policy() {
    return requireNonNullElse(policy, Json.EMPTY);
  }

  /** Returns whether the cluster lacks the declared policy. Needs no lock. */
  public boolean hasOnlyCopy() {
    return policy != null
        && (gate.context.status.isAlone() || gate.view.isMissing() || (follows && !hasFollowed));
  }

  /** Takes the options of a handle, and sends them if they are new. */
  public void declare(Declaration options, long now) {
    GateContext context = gate.context;
    Json declared = options.policy;
    gate.declared = true;
    boolean follow =
        requireNonNullElse(
            options.followDeployment, declared != null && context.settings.followDeployment);
    metadata = options.metadata.isEmpty() ? metadata : options.metadata;
    if ((declared != null && !declared.equals(policy)) || (follow && !follows)) {
      policy = declared != null ? declared : policy();
      follows = follow;
      hasFollowed = false;
      retryAt = 0;
      if (gate.view.isMissing()) {
        gate.setView(gate.view.json, gate.view.receivedAt);
      }
      if (context.status.standalone) {
        warnOfIgnoredOptions();
      } else if (!unregistered) {
        context.uplink.register(gate);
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

  /** Returns whether a call would wait in {@link #await}. */
  boolean wouldAwait(long now) {
    return now < awaitUntil || canRequest(now);
  }

  private boolean canRequest(long now) {
    return !unregistered && awaitUntil == 0 && now >= retryAt;
  }

  private void request(long now) {
    if (canRequest(now)) {
      awaitUntil = NEVER;
      gate.context.uplink.register(gate);
    }
  }

  /** Returns the circuit's entry in a request, which can ask for its registration. */
  public Json wanted(boolean withTag, boolean registers) {
    Json wanted = Json.of("name", Json.of(gate.name), "seen", seen);
    wanted.put("tag", withTag && !gate.view.isMissing() ? gate.tag : null);
    if (registers && !unregistered && Clock.read() >= retryAt) {
      Json register = Json.of("policy", policy, "metadata", metadata);
      wanted.put("register", register.put("follow", (follows && !hasFollowed) ? true : null));
    }
    return wanted;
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
    // The process that has restored the circuit can be older than this one.
    if (wasMissing && !missing && follows && !hasFollowed) {
      gate.context.uplink.register(gate);
    }
    wasMissing = missing;
    // A view can come before the first handle, whose policy the registration must have.
    if (missing && seen == 0 && gate.declared) {
      request(Clock.read());
    }
  }

  /** Notes that the cluster has answered a policy that follows the deployment. */
  public void onFollowed(Json sent) {
    hasFollowed = hasFollowed || sent.equals(policy());
    if (firstFollowed == null || noted.contains("refused")) {
      firstFollowed = sent;
    } else if (!sent.equals(firstFollowed)) {
      gate.context.log.warnOnce("the circuit " + gate.name + ONLY_THE_FIRST);
    }
  }

  /** Returns whether the log needs a note of this kind. */
  public boolean takeNote(String kind) {
    // Only the first registration has `follow`, so the note `kept` for a later one says nothing.
    return !(follows && kind.equals("kept")) && noted.add(kind);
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
      gate.context.uplink.register(gate);
    }
  }

  private void warnOfIgnoredOptions() {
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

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
import java.util.function.ObjLongConsumer;
import org.jspecify.annotations.Nullable;

/**
 * Creates a circuit in the cluster, with the policy that the program has declared. Needs the lock
 * of the circuit's {@link Gate}, the object that admits or rejects its calls.
 *
 * <p>The cluster counts the calls of a circuit only after a client has <i>registered</i> it. Until
 * then the circuit is <i>missing</i>. The cluster removes idle circuits, so a later call can have
 * to register the circuit again.
 *
 * <p>But a circuit that somebody has <i>unregistered</i> on purpose must stay gone. So the client
 * tells the cluster when it last saw the circuit exist. If the circuit was unregistered after that,
 * the cluster does not create it again. That moment is a <i>revision</i>, a number that rises with
 * each change that the cluster stores.
 *
 * <p>An existing circuit normally keeps its policy, whatever a program declares. A program can
 * instead ask that the policy <i>follows the deployment</i>. Then the policy of the process that
 * has started last wins. For example, a rollout changes {@code max_attempts} from 5 to 10. The
 * first new process sets 10, and a process that started earlier cannot set 5 again.
 *
 * <p>If a declared policy does not apply, the node's answer has a <i>note</i> that says why. The
 * client logs each kind of note once for a circuit.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>view: the message in which a node of the cluster tells this client whether to admit the
 *       calls of a circuit, and when to report them.
 *   <li>handle: the object through which the program uses a circuit. A program can make several for
 *       one circuit.
 *   <li>standalone: the client is set to work without any cluster, as in tests.
 * </ul>
 *
 * <p>See "Register" in docs/internals/protocol.md.
 */
public final class Registration {
  /**
   * What the program has said about a circuit when it has made a handle.
   *
   * @param policy the declared policy, or null if there is none
   * @param followDeployment whether the policy follows the deployment, or null to use the client's
   *     setting
   * @param metadata the labels with which a missing circuit is registered
   */
  public record Declaration(
      @Nullable Json policy, @Nullable Boolean followDeployment, Map<String, String> metadata) {
    public boolean isEmpty() {
      return policy == null && followDeployment == null && metadata.isEmpty();
    }
  }

  /** After the cluster has refused a registration, the client waits so long before the next one. */
  private static final long REFUSAL_PAUSE = 10 * SECOND;

  /** The options of a policy that a standalone client can apply. It warns of all others. */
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

  /** Whether the declared policy follows the deployment. */
  private volatile boolean follows;

  /**
   * Whether the cluster has answered the request that this policy follows the deployment. Later
   * registrations leave that request out.
   */
  private volatile boolean hasFollowed;

  /**
   * The first policy that this process has sent to follow the deployment. If the same process later
   * declares another policy, the cluster ignores that one and sends no note. So the client itself
   * logs a warning.
   */
  private @Nullable Json firstFollowed;

  /** The revision of the last view in which the circuit existed, or 0 if there was none. */
  private long seen;

  /**
   * Until when calls wait for the answer to the registration. It is 0 while no registration is
   * under way. After a request it is {@code NEVER}, until the first waiting call sets the real
   * time.
   */
  private long awaitUntil;

  /** The earliest time for the next registration, after a refusal. */
  private long retryAt;

  /** Whether the cluster has said that somebody has unregistered the circuit. */
  private boolean unregistered;

  /** Whether the previous view said that the circuit is missing. */
  private boolean wasMissing;

  Registration(GateState gate, ObjLongConsumer<Json> setView) {
    this.gate = gate;
    this.setView = setView;
  }

  Json policy() {
    return requireNonNullElse(policy, Json.EMPTY);
  }

  /**
   * Returns whether only this object has the declared policy, because the cluster has not got it.
   * The client then keeps the gate, even if the circuit is idle. Needs no lock.
   */
  public boolean hasOnlyCopy() {
    // A client is alone if it is standalone or closed, so that it can send nothing.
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
      // While the circuit is missing, the client takes its rules from the declared policy. So read
      // the same view again with the new policy.
      if (gate.view.isMissing()) {
        setView.accept(gate.view.json, gate.view.receivedAt);
      }
      if (context.status.standalone) {
        warnOfIgnoredOptions();
      } else if (!unregistered) {
        // `uplink` sends the registration in the background.
        context.uplink.register(gate.name);
      }
    }
    // The client has never seen the circuit exist, so register it, and let calls wait for the
    // answer.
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
      gate.context.uplink.register(gate.name);
    }
  }

  /**
   * Returns the entry by which a request to a node asks for this circuit's view.
   *
   * @param withTag whether to send the <i>tag</i>, the node's fingerprint of the view that the
   *     client has. The node then leaves the view out if it has not changed
   * @param registers whether the entry also registers the circuit. It does not after a recent
   *     refusal, or if the circuit was unregistered
   */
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

  /** Notes a new view. {@code removed} is true if somebody has unregistered the circuit. */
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

  /** Notes that the cluster has answered the request that {@code sent} follows the deployment. */
  public void onFollowed(Json sent) {
    hasFollowed = hasFollowed || sent.equals(policy());
    // The note "refused" says that a policy did not apply. The next one then counts as the first.
    if (firstFollowed == null || noted.contains("refused")) {
      firstFollowed = sent;
    } else if (!sent.equals(firstFollowed)) {
      gate.context.log.warnOnce("the circuit " + gate.name + ONLY_THE_FIRST);
    }
  }

  /** Returns whether to log a note of this kind. That is true at most once for each kind. */
  public boolean takeNote(String kind) {
    // The note `kept` says that an existing circuit has kept its policy. Only the first
    // registration asks to follow the deployment, so later ones can get this note although nothing
    // is wrong.
    return !(follows && kind.equals("kept")) && noted.add(kind);
  }

  public void onRefused(long now) {
    retryAt = now + REFUSAL_PAUSE;
    awaitUntil = 0;
  }

  /** Begins anew, because the cluster was replaced, as by a restore from a backup. */
  void onNewCluster() {
    insist();
    hasFollowed = false;
    firstFollowed = null;
    if (follows) {
      gate.context.uplink.register(gate.name);
    }
  }

  private void warnOfIgnoredOptions() {
    // Name each option as the program knows it, without the unit. A window of time works without a
    // cluster, but one of calls does not. The values false and "fixed" turn nothing on.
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

package brama.client.internal.admission.view;

import static brama.client.internal.base.Clock.MILLI;
import static brama.client.internal.base.Clock.NEVER;
import static brama.client.internal.base.Clock.SECOND;

import brama.client.Mode;
import brama.client.State;
import brama.client.internal.base.Clock;
import brama.client.internal.base.Json;
import brama.client.internal.outcome.Cause;
import brama.client.internal.outcome.ClassRules;
import brama.client.internal.outcome.Facts;
import java.util.HashMap;
import java.util.Map;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;

/**
 * The message of a node about one circuit, in the form by which calls are decided.
 *
 * <p>Clients do not run the rules of a policy. The cluster does, and sends each client the result
 * for each circuit: the <i>view</i>. Its field {@code admit} says to admit all calls, to admit
 * none, or to ask for a <i>permit</i>, with which one call may test the dependency. It is "missing"
 * if the cluster does not have the circuit.
 *
 * <p>A node sends durations, because clocks differ. For example, the view of an open circuit says
 * to admit none, and to retry after 60,000 ms. The client turns that into a time of its own clock,
 * 60 s after the view has arrived.
 *
 * <p>Times are in nanoseconds.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>generation: a number that the cluster raises when a circuit changes its state or stops the
 *       fleet. A call belongs to the generation that has admitted it.
 *   <li>mode: an operator's order to reject all calls of a circuit, or to admit all.
 *   <li>heard mode: an operator's order to reject or admit all calls, as told by a node without a
 *       quorum.
 *   <li>shedding: an adaptive circuit rejects a part of the calls, because its dependency is
 *       overloaded or down.
 *   <li>limit: how many calls this client may run at a time while the dependency is overloaded.
 *   <li>ramp: after a closing, the share of admitted calls rises gradually to all.
 *   <li>hold: calls wait for the cluster's answer, because this process has just reported failures
 *       that can open the circuit.
 *   <li>class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
 *       class.
 *   <li>sampled call: one of a random share of calls that is reported at once. In a large fleet,
 *       only these count for failures in a row.
 *   <li>offline breaker: the breaker in this process that decides while the cluster cannot, or
 *       during a suspension.
 * </ul>
 */
public final class View implements ClassRules {
  public enum Admit {
    ALL,
    NONE,
    ASK,
    MISSING
  }

  /**
   * The rules of the offline breaker. It opens after so many failures in a row, or at a failure
   * rate within a window that has a minimum of calls. The last value is how long it stays open.
   */
  public record Rules(long failures, double rate, long minCalls, long window, long open) {}

  /**
   * The rule for a class of failures: they are ignored, or so many in a row begin a hold. A rule is
   * {@code implied} if no user has set it. The node adds such rules for wrong requests, such as
   * "404", so that these begin no hold.
   */
  public record ClassRule(boolean ignored, long holdAfter, boolean implied) {}

  /**
   * The view's field {@code report}, which says when to report before the next regular report. The
   * first four values name outcomes that are reported at once. {@code share} is the share of calls
   * to sample, and is negative if all calls count. See "When to report" in
   * docs/internals/protocol.md for the others.
   */
  public record Reporting(
      boolean failures,
      boolean nextSuccess,
      boolean slowCalls,
      boolean retryAfter,
      double share,
      double failureFactor,
      long burst,
      long every,
      long everyCalls,
      boolean rates,
      boolean load,
      boolean order) {
    public static Reporting of(Json json) {
      long every = Clock.millis(json, "every_ms", 0);
      return new Reporting(
          json.is("failures"),
          json.is("next_success"),
          json.is("slow_calls"),
          json.is("retry_after"),
          json.number("share", -1),
          Math.max(json.number("failure_factor", 1), 1),
          Clock.millis(json, "burst_ms", 0),
          every > 0 ? every : NEVER,
          limit(json, "every_calls"),
          json.is("rates"),
          json.is("load"),
          json.is("order"));
    }

    public boolean samples() {
      return share >= 0;
    }
  }

  static final Json DEFAULT_RULES = Json.of("failures", 5, "open_ms", 60_000);
  private static final long ADAPTIVE_PAUSE = 3 * SECOND;
  private static final Pattern STATUS = Pattern.compile("[45][0-9][0-9]");

  public final Admit admit;
  public final State state;
  public final Mode mode;
  public final long generation;
  public final @Nullable String reason;
  public final long retryAt;

  /** When the mode ends; 0 without a mode. */
  public final long modeUntil;

  /** A call that runs for longer counts as slow; 0 if none does. */
  public final long slow;

  /** So many failures in a row begin a hold. */
  public final long holdAfter;

  public final Map<String, ClassRule> classes = new HashMap<>();
  public final Rules offline;
  public final Json json;
  public final long receivedAt;
  public final boolean limited;

  /** Whether the fleet is stopped. */
  public final boolean down;

  private final double shedShare;
  private final long rampFrom;
  private final long rampTime;

  /**
   * Converts a message that has arrived now. If the cluster does not have the circuit, the rules
   * come from the program's declared {@code policy}, over the defaults in {@code json}.
   */
  public View(Json json, Json policy, boolean standalone, long now) {
    this.json = json;
    receivedAt = now;
    admit = json.choice("admit", Admit.MISSING);
    state = admit == Admit.MISSING ? State.CLOSED : json.choice("state", State.CLOSED);
    mode = json.object("mode").choice("mode", Mode.NORMAL);
    generation = admit == Admit.MISSING ? -1 : json.integer("generation", 0);
    reason = json.text("reason");
    retryAt = now + Clock.millis(json, "retry_after_ms", NEVER);
    modeUntil =
        json.has("mode") ? now + Clock.millis(json.object("mode"), "remaining_ms", NEVER) : 0;
    slow = Clock.millis(json, "slow_ms", 0);
    holdAfter = limit(json, "hold_after");
    shedShare = json.has("shedding") ? json.object("shedding").number("share", 0) : -1;
    limited = json.has("limit");
    down = json.object("rejection").is("down");
    rampFrom = now - Clock.millis(json.object("ramp"), "elapsed_ms", 0);
    rampTime = Clock.millis(json.object("ramp"), "total_ms", 0);
    // The views that a standalone client makes for a mode have no rules either.
    boolean declared = isMissing() || !json.has("offline");
    Json base = json.has("offline") ? json.object("offline") : DEFAULT_RULES;
    offline = rules(base, declared ? policy : Json.EMPTY, standalone);
    Json rules = declared ? policy.object("classes").object("rules") : json.object("classes");
    for (String name : rules.map().keySet()) {
      Json rule = rules.object(name);
      classes.put(
          name,
          new ClassRule(
              rule.is("ignored"),
              limit(rule, declared ? "max_attempts" : "hold_after"),
              rule.is("implied")));
    }
  }

  /** Returns whether the cluster lacks the circuit, or the view has only a heard mode. */
  public boolean isMissing() {
    return generation < 0;
  }

  /** Returns the entry of {@link #classes} that applies: the exact name, its range, or "". */
  String ruleOf(String errorClass) {
    if (classes.containsKey(errorClass)) {
      return errorClass;
    }
    boolean isStatus = errorClass.length() == 3 && STATUS.matcher(errorClass).matches();
    String range = isStatus ? errorClass.charAt(0) + "xx" : "";
    return classes.containsKey(range) ? range : "";
  }

  @Override
  public boolean hasRule(String errorClass) {
    return classes.containsKey(errorClass);
  }

  @Override
  public boolean hasStatedRule(String errorClass) {
    ClassRule rule = classes.get(ruleOf(errorClass));
    return rule != null && !rule.implied();
  }

  /**
   * Returns the key in {@link #classes} whose rule counts a failure, or "". That is the rule of its
   * class, or else an implied rule for what the dependency has answered, such as "404".
   */
  public String ruleFor(Cause failure) {
    String rule = ruleOf(failure.errorClass());
    Facts facts = failure.facts();
    if (!rule.isEmpty() || facts == null) {
      return rule;
    }
    String answer = facts.answer();
    ClassRule ofAnswer = classes.get(answer);
    return ofAnswer != null && ofAnswer.implied() ? answer : "";
  }

  @Override
  public boolean ignores(String errorClass) {
    ClassRule rule = classes.get(ruleOf(errorClass));
    return rule != null && rule.ignored();
  }

  public long rampUntil() {
    return rampFrom + rampTime;
  }

  /** Returns the share of calls that shedding or a ramp admits. */
  public double admittedShare(long now) {
    if (shedShare >= 0) {
      return shedShare;
    }
    return now >= rampUntil() || rampTime == 0
        ? 1
        : Math.max(
            json.object("ramp").number("min", 0), (double) (now - rampFrom) / (double) rampTime);
  }

  private static Rules rules(Json base, Json policy, boolean standalone) {
    Json further = standalone ? Json.EMPTY : policy; // A standalone client ignores these options.
    Json window = policy.object("window");
    long minCalls = policy.integer("minimum_calls", base.integer("min_calls", 20));
    long failures = policy.integer("max_attempts", limit(base, "failures"));
    long open = Clock.millis(base, "open_ms", NEVER);
    open = policy.has("expiry") ? Clock.millis(policy.object("expiry"), "ms", NEVER) : open;
    if (further.text("expiry_strategy", "").equals("progressive")) {
      open = Clock.millis(further, "initial_expiry_ms", open);
    }
    return new Rules(
        Math.min(failures, limit(further, "failure_count_threshold")),
        policy.number("failure_rate_threshold", base.number("rate", 0)),
        Math.min(minCalls, limit(window, "calls")),
        Math.max(Clock.millis(window, "ms", Clock.millis(base, "window_ms", 10 * SECOND)), MILLI),
        further.is("adaptive") ? Math.min(open, ADAPTIVE_PAUSE) : open);
  }

  /** Reads a count in which 0 means "no limit". */
  private static long limit(Json json, String field) {
    long count = json.integer(field, 0);
    return count > 0 ? count : Long.MAX_VALUE;
  }
}

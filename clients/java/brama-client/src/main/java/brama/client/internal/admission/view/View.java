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
 * A view is the message in which a node tells a client how to treat a circuit: whether to admit
 * calls, when to report them, and how to decide offline. This is its parsed form, with times in
 * nanoseconds of this process's clock. See "Watch" in docs/internals/protocol.md.
 */
public final class View implements ClassRules {
  public enum Admit {
    ALL,
    NONE,
    ASK,
    /** The cluster does not have the circuit, or no view has arrived yet. */
    MISSING
  }

  /**
   * The rules of the offline breaker.
   *
   * @param failures those in a row that open it; {@code Long.MAX_VALUE} without such a rule
   * @param rate the fraction of failures in the {@code window} that opens it; 0 without such a rule
   * @param open how long it stays open
   */
  public record Rules(long failures, double rate, long minCalls, long window, long open) {}

  /**
   * The rule for one class of failures.
   *
   * @param implied whether the node has added it, so that client errors begin no hold
   */
  public record ClassRule(boolean ignored, long holdAfter, boolean implied) {}

  /**
   * The view's {@code report}. "When to report" in protocol.md has each field.
   *
   * @param share negative if the client does not sample, so that all calls count
   * @param load whether reports have the load, as for an adaptive circuit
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

  /** The rules of the offline breaker if no node has sent any. */
  static final Json DEFAULT_RULES = Json.of("failures", 5, "open_ms", 60_000);

  /** The longest open time of the offline breaker under a declared adaptive policy. */
  private static final long ADAPTIVE_PAUSE = 3 * SECOND;

  private static final Pattern STATUS = Pattern.compile("[45][0-9][0-9]");

  public final Admit admit;
  public final State state;
  public final Mode mode;

  /** -1 for a missing circuit. */
  public final long generation;

  public final @Nullable String reason;

  /** When the open period ends, or {@code NEVER} if the view states no end. */
  public final long retryAt;

  /** When the mode ends; 0 without a mode. */
  public final long modeUntil;

  /** A call that runs for longer counts as slow; 0 if none does. */
  public final long slow;

  /** So many failures in a row begin a hold, if their class has no rule of its own. */
  public final long holdAfter;

  /** The rules by class. A key can also be a range of HTTP statuses: "4xx" or "5xx". */
  public final Map<String, ClassRule> classes = new HashMap<>();

  public final Rules offline;

  /** Whether the rules are those of a declared policy that is adaptive. */
  public final boolean declaresAdaptive;

  public final Json json;

  public final long receivedAt;

  /** Whether the view limits the running calls. */
  public final boolean limited;

  /** Whether the cluster admits only a part of the calls. */
  public final boolean sheds;

  /** Whether the circuit is in a stop. */
  public final boolean down;

  /** Whether the node wants the first item of a stream as a success. */
  public final boolean firstItems;

  /** The fraction of the calls that is admitted during shedding. */
  private final double shedShare;

  /** When the ramp has begun. It lasts for {@link #rampTime}, which is 0 without a ramp. */
  private final long rampFrom;

  private final long rampTime;

  /** The declared {@code policy} gives the rules while the cluster does not have the circuit. */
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
    sheds = json.has("shedding");
    shedShare = json.object("shedding").number("share", 0);
    limited = json.has("limit");
    down = json.object("rejection").is("down");
    firstItems = json.object("report").is("first_items");
    rampFrom = now - Clock.millis(json.object("ramp"), "elapsed_ms", 0);
    rampTime = Clock.millis(json.object("ramp"), "total_ms", 0);
    // The view that a standalone client makes for a mode has no rules either.
    boolean declared = isMissing() || !json.has("offline");
    declaresAdaptive = declared && policy.is("adaptive");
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

  /**
   * Returns whether the cluster lacks the circuit, or has not answered. A last known mode can
   * apply.
   */
  public boolean isMissing() {
    return generation < 0;
  }

  /**
   * Returns the key in {@link #classes}: the class, or else its range such as "5xx", or else "".
   */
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
   * Returns the key of the rule that counts a failure, or "". If its class has none, an implied
   * rule for its status or code applies, such as "404" for a {@code NotFoundException}.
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

  /** Returns the fraction of the calls that shedding or a ramp admits, or 1 without either. */
  public double admittedShare(long now) {
    if (sheds) {
      return shedShare;
    }
    return now >= rampUntil() || rampTime == 0
        ? 1
        : Math.max(
            json.object("ramp").number("min", 0), (double) (now - rampFrom) / (double) rampTime);
  }

  /** Returns the rules of the offline breaker: those of {@code base}, overridden by a policy. */
  private static Rules rules(Json base, Json policy, boolean standalone) {
    Json further = standalone ? Json.EMPTY : policy; // A standalone client ignores these options.
    Json window = policy.object("window");
    long minCalls = policy.integer("minimum_calls", base.integer("min_calls", 20));
    long failures = policy.integer("max_attempts", limit(base, "failures"));
    long open = Clock.millis(base, "open_ms", NEVER);
    open = policy.has("expiry") ? Clock.millis(policy.object("expiry"), "ms", NEVER) : open;
    // A progressive open period grows with each opening. The offline breaker uses its first length.
    if (further.text("expiry_strategy", "").equals("progressive")) {
      open = Clock.millis(further, "initial_expiry_ms", open);
    }
    // The breaker has only one count, so the lower of the two thresholds opens it. A window of the
    // last N calls never has more than N, so the rate needs no more calls than that.
    return new Rules(
        Math.min(failures, limit(further, "failure_count_threshold")),
        policy.number("failure_rate_threshold", base.number("rate", 0)),
        Math.min(minCalls, limit(window, "calls")),
        Math.max(Clock.millis(window, "ms", Clock.millis(base, "window_ms", 10 * SECOND)), MILLI),
        further.is("adaptive") ? Math.min(open, ADAPTIVE_PAUSE) : open);
  }

  /** Reads a threshold. The node sends 0 for "never", which becomes {@code Long.MAX_VALUE}. */
  private static long limit(Json json, String field) {
    long count = json.integer(field, 0);
    return count > 0 ? count : Long.MAX_VALUE;
  }
}

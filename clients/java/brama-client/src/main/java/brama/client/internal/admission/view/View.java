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

/** What a node says about a circuit, with times of this process in the place of durations. */
public final class View implements ClassRules {
  public enum Admit {
    ALL,
    NONE,
    ASK,
    MISSING
  }

  /** The rules of the offline breaker. */
  public record Rules(long failures, double rate, long minCalls, long window, long open) {}

  /** The rule of a class of failures. The node adds {@code implied} ones for wrong requests. */
  public record ClassRule(boolean ignored, long holdAfter, boolean implied) {}

  /** The field {@code report}. {@code share} is negative if all calls count. */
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

  public final long slow;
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

  /** For a missing circuit, {@code policy} goes over the defaults in {@code json}. */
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

  /** Returns the rule of the failure's class, else the implied rule of its answer, or "". */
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

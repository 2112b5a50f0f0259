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
 * A node's instructions for one circuit, read from JSON into fields.
 *
 * <p>The rules of a policy run in the cluster, which sends each client only the result: the
 * <i>view</i>. It says whether to admit calls, and when to report their outcomes. It also has a few
 * simple rules for the time in which the client must decide alone.
 *
 * <p>A node sends durations and no times, because the clocks of machines differ. For example, the
 * view of an open circuit says to admit no call, and to retry after 60,000 ms. The client turns
 * that into a time of its own clock, 60 s after the view has arrived. All times and durations in
 * this class are in nanoseconds.
 *
 * <p>Terms:
 *
 * <ul>
 *   <li>offline breaker: a classic breaker in this process. It decides while the client cannot
 *       reach the cluster, and while the cluster has suspended this client because only its calls
 *       fail.
 *   <li>hold: a short time in which new calls wait for the cluster's answer, because this process
 *       has just reported enough failures to open the circuit.
 *   <li>mode: an operator's order that overrules a circuit, such as to reject all its calls or to
 *       admit all.
 *   <li>class: the kind of a failure, such as "timeout" or "503". A policy can have a rule for each
 *       class.
 *   <li>slow call: a call that runs for longer than a time that the policy sets. It counts as slow
 *       at that moment, even if it never ends.
 *   <li>shedding: an adaptive circuit rejects a part of the calls without opening, because its
 *       dependency is overloaded or down.
 *   <li>ramp: a time after a circuit has closed, in which the part of the calls that it admits
 *       rises gradually to all.
 *   <li>regular report: the request in which the client sends all waiting outcomes to the cluster,
 *       about once a second.
 *   <li>standalone: the client is set to work without any cluster, as in tests.
 * </ul>
 */
public final class View implements ClassRules {
  /** What the client does with a new call. */
  public enum Admit {
    /** Admit the call, unless shedding or a ramp rejects it. */
    ALL,
    /** Reject the call. */
    NONE,
    /** Ask the cluster whether this call may test the dependency. The circuit is half-open. */
    ASK,
    /** The cluster does not have the circuit, or no view has arrived yet. */
    MISSING
  }

  /**
   * The rules of the offline breaker.
   *
   * @param failures so many failures in a row open the breaker; {@code Long.MAX_VALUE} without such
   *     a rule
   * @param rate the breaker also opens if this fraction of the recent calls has failed; 0 without
   *     such a rule
   * @param minCalls the rate applies only if there are at least so many recent calls
   * @param window for how long a call counts as recent
   * @param open how long the breaker stays open
   */
  public record Rules(long failures, double rate, long minCalls, long window, long open) {}

  /**
   * The rule for one class of failures.
   *
   * @param ignored whether failures of this class do not count
   * @param holdAfter so many failures of this class in a row begin a hold
   * @param implied whether the node has added the rule, and no user. The node does that for wrong
   *     requests, such as "404", so that these begin no hold
   */
  public record ClassRule(boolean ignored, long holdAfter, boolean implied) {}

  /**
   * Says what the client reports, and which outcomes cannot wait for the next regular report.
   *
   * <p>A large fleet cannot report each outcome at once. There the client <i>samples</i> calls: it
   * chooses some at random, and reports those at once. The cluster then counts failures in a row
   * only among the sampled calls.
   *
   * @param failures whether to report each failure at once
   * @param nextSuccess whether to report the first success after this view at once
   * @param slowCalls whether to report each slow call at once
   * @param retryAfter whether to report a failure at once if the dependency has said when to retry
   * @param share the probability with which a success is sampled. It is negative if the client does
   *     not sample, so that all calls count
   * @param failureFactor a failure is so many times more likely to be sampled than a success
   * @param burst if the failures that begin a hold took at most this time each on average, all of
   *     them count as sampled
   * @param every the longest time between two regular reports
   * @param everyCalls after so many calls, the regular report is sent before its time
   * @param rates whether regular reports must have the counts from which the cluster computes rates
   * @param load whether reports must say how many calls run and how long they take, from which an
   *     adaptive circuit detects an overload
   * @param order whether reports must list the order of the outcomes, for a policy that looks at
   *     the last so many calls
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

  /**
   * The longest open time of the offline breaker, if its rules come from a declared adaptive
   * policy.
   */
  private static final long ADAPTIVE_PAUSE = 3 * SECOND;

  private static final Pattern STATUS = Pattern.compile("[45][0-9][0-9]");

  public final Admit admit;
  public final State state;
  public final Mode mode;

  /**
   * A number that the cluster raises each time the circuit changes its state, or begins to reject
   * nearly all calls because its dependency is down. The client reports it with each outcome, so
   * that a call from an earlier state cannot change the present one. It is -1 for a missing
   * circuit.
   */
  public final long generation;

  /** Why the circuit rejects calls: usually the text of the last failure. */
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

  /** The node's whole message. */
  public final Json json;

  public final long receivedAt;

  /** Whether the view limits how many calls this client may run at a time, in an overload. */
  public final boolean limited;

  /** Whether an adaptive circuit rejects nearly all calls, because its dependency is down. */
  public final boolean down;

  /** The fraction of the calls that is admitted during shedding, or -1 without shedding. */
  private final double shedShare;

  /** When the ramp has begun. It lasts for {@link #rampTime}, which is 0 without a ramp. */
  private final long rampFrom;

  private final long rampTime;

  /**
   * Reads a message that has arrived now.
   *
   * <p>The rules for classes and for the offline breaker normally come from the message. If the
   * cluster does not have the circuit, it cannot know the policy. The rules then come from {@code
   * policy}, which the program has declared, and from defaults where that says nothing.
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
    // A standalone client makes a view by itself when the program sets a mode. Such a view has no
    // rules, so the declared policy applies there too.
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

  /**
   * Returns whether the client has no valid view of the circuit. Either the cluster lacks the
   * circuit, or no working cluster has answered yet. In the second case the view can still have a
   * mode, from a node that is cut off from the others.
   */
  public boolean isMissing() {
    return generation < 0;
  }

  /**
   * Returns the key in {@link #classes} for a class: the class itself, or else the range of a
   * status, such as "5xx" for "503". Returns "" if neither has a rule.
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
   * Returns the key in {@link #classes} whose rule counts a failure, or "" if there is none.
   *
   * <p>The rule for the failure's class comes first. Without one, the client looks for an implied
   * rule for the status or the code that the dependency has answered. For example, an SDK's error
   * can have the class "NotFoundException" and the status 404. The implied rule for "404" then
   * applies.
   */
  public String ruleFor(Cause failure) {
    String rule = ruleOf(failure.errorClass());
    // The facts are what the client has read from the error, such as a status or a code.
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
    if (shedShare >= 0) {
      return shedShare;
    }
    // A ramp admits the fraction of its time that has passed, but at least the fraction "min".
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

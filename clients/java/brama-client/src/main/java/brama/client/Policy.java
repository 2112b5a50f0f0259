package brama.client;

import brama.client.internal.base.Checks;
import brama.client.internal.base.Json;
import java.time.Duration;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/**
 * The rules with which a program registers a circuit: the options of docs/reference/policies.md.
 * The cluster has the defaults and checks the exact limits. Shares are from 0 to 1.
 *
 * <p>A policy is immutable: each method returns a copy with one more option, or throws {@link
 * IllegalArgumentException}.
 */
public final class Policy {
  /** Turns a number of attempts off. */
  public static final long OFF = 0xffff_ffffL;

  private final Map<String, Object> options;

  private Policy(Map<String, Object> options) {
    this.options = options;
  }

  /** Returns the policy without options. */
  public static Policy empty() {
    return new Policy(Map.of());
  }

  /** Sets the failures in a row that open the circuit, or {@link #OFF}. */
  public Policy maxAttempts(long count) {
    return count("max_attempts", count, 1);
  }

  /** Sets how long the circuit stays open. */
  public Policy expiry(Duration time) {
    return with("expiry", Map.of("ms", Checks.millis("expiry", time)));
  }

  /** Lets only an operator close the circuit. */
  public Policy neverExpire() {
    return with("expiry", Map.of("never", true));
  }

  /** Sets whether each open period in a row is longer. */
  public Policy progressive(boolean on) {
    return with("expiry_strategy", on ? "progressive" : "fixed");
  }

  /** Sets the first of the progressive open periods. */
  public Policy initialExpiry(Duration time) {
    return time("initial_expiry", time);
  }

  /** Sets the longest open period. */
  public Policy maxExpiry(Duration time) {
    return time("max_expiry", time);
  }

  /** Sets the factor between progressive open periods, from 1 to 100. */
  public Policy backoffFactor(double factor) {
    return number("backoff_factor", factor, 1, 100);
  }

  /** Makes each open period longer by a random part of up to this share. */
  public Policy expiryJitter(double share) {
    return number("expiry_jitter", share, 0, 1);
  }

  /** Sets the concurrent probes of the whole fleet. */
  public Policy halfOpenMaxProbes(int count) {
    return count("half_open_max_probes", count, 1);
  }

  /** Sets the successful probes that close the circuit. */
  public Policy halfOpenSuccesses(int count) {
    return count("half_open_successes", count, 1);
  }

  /** Sets the failed probes that open the circuit again. */
  public Policy halfOpenFailures(int count) {
    return count("half_open_failures", count, 1);
  }

  /** Sets how long the circuit can be half-open; zero for no limit. */
  public Policy halfOpenTimeout(Duration time) {
    return time("half_open_timeout", time);
  }

  /** Sets the state after {@link #halfOpenTimeout}: open or closed. */
  public Policy halfOpenTimeoutTo(State state) {
    Checks.require(state != State.HALF_OPEN, "half_open_timeout_to must be OPEN or CLOSED");
    return with("half_open_timeout_to", state.name().toLowerCase(Locale.ROOT));
  }

  /** Sets the time after which a probe without a result is given up. */
  public Policy probeTimeout(Duration time) {
    return time("probe_timeout", time);
  }

  /** Sets the time over which rates are measured, from a second to an hour. */
  public Policy window(Duration time) {
    return with("window", Map.of("ms", Checks.millis("window", time)));
  }

  /** Measures rates over this number of calls, in the place of {@link #window}. */
  public Policy windowCalls(int count) {
    Checks.require(count >= 2, "a window has at least 2 calls, not " + count);
    return with("window", Map.of("calls", (long) count));
  }

  /** Sets the calls in the window below which rates decide nothing. */
  public Policy minimumCalls(int count) {
    return count("minimum_calls", count, 1);
  }

  /** Sets the share of failed calls that opens the circuit; 0 for off. */
  public Policy failureRateThreshold(double share) {
    return number("failure_rate_threshold", share, 0, 1);
  }

  /** Sets the failures in the window that open the circuit; 0 for off. */
  public Policy failureCountThreshold(int count) {
    return count("failure_count_threshold", count, 0);
  }

  /** Sets the time after which a call is slow; zero for off. */
  public Policy slowCallDuration(Duration time) {
    return time("slow_call_duration", time);
  }

  /** Sets the share of slow calls that opens the circuit. */
  public Policy slowCallRateThreshold(double share) {
    return number("slow_call_rate_threshold", share, 0, 1);
  }

  /** Sets whether slow calls count as failures in the window. */
  public Policy slowAsFailure(boolean on) {
    return with("slow_as_failure", on);
  }

  /** Sets the number of clients from which the failures must come. */
  public Policy minReporters(int count) {
    return count("min_reporters", count, 1);
  }

  /** Sets the failures in a row of one class that open the circuit, or {@link #OFF}. */
  public Policy classAttempts(String errorClass, long count) {
    Checks.require(count >= 1 && count <= OFF, "a class needs at least 1 attempt, not " + count);
    return rule(errorClass, Map.of("max_attempts", count));
  }

  /** Makes the failures of one class ignored outcomes. */
  public Policy ignoreClass(String errorClass) {
    return rule(errorClass, Map.of("ignored", true));
  }

  /** Sets the time after closing until clients admit all calls; zero for off. */
  public Policy rampDuration(Duration time) {
    return time("ramp_duration", time);
  }

  /** Sets the share of calls with which the ramp begins. */
  public Policy rampMin(double share) {
    return number("ramp_min", share, 0, 1);
  }

  /** Sets whether a failure with {@link Failure#retryAfter} opens the circuit for that time. */
  public Policy honorRetryAfter(boolean on) {
    return with("honor_retry_after", on);
  }

  /** Sets whether the circuit sheds a share of the calls, instead of opening for all. */
  public Policy adaptive(boolean on) {
    return with("adaptive", on);
  }

  /** Sets whether the minimum of calls and a window of calls grow with the number of clients. */
  public Policy windowPerClient(boolean on) {
    return with("window_per_client", on);
  }

  Json json() {
    return new Json(options);
  }

  private Policy rule(String errorClass, Map<String, Object> rule) {
    var rules = new TreeMap<>(json().object("classes").object("rules").map());
    rules.put(errorClass, rule);
    return with("classes", Map.of("rules", rules));
  }

  private Policy count(String option, long count, int least) {
    Checks.require(
        count >= least && count <= OFF,
        option + " must be from " + least + " to " + OFF + ", not " + count);
    return with(option, count);
  }

  private Policy number(String option, double value, int least, int most) {
    Checks.require(
        value >= least && value <= most,
        option + " must be from " + least + " to " + most + ", not " + value);
    return with(option, value);
  }

  private Policy time(String option, Duration time) {
    return with(option + "_ms", Checks.millis(option, time));
  }

  private Policy with(String field, Object value) {
    var copy = new TreeMap<>(options);
    copy.put(field, value);
    return new Policy(copy);
  }

  @Override
  public boolean equals(@Nullable Object other) {
    return other instanceof Policy policy && options.equals(policy.options);
  }

  @Override
  public int hashCode() {
    return options.hashCode();
  }

  /** Returns the JSON that the nodes get. */
  @Override
  public String toString() {
    return Json.write(options);
  }
}

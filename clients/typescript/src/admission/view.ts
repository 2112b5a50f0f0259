/**
 * Turns a node's message about a circuit into the form by which calls are decided. See "Gates and
 * views" in docs/internals/protocol.md.
 *
 * Durations and times are in milliseconds. A time that never comes, and a threshold that is off,
 * are usually `Infinity`.
 */

import type { State } from "../base/errors.js";
import * as wire from "../base/wire.js";

/** The longest open period of the offline breaker, for an adaptive circuit that is `missing`. */
const ADAPTIVE_PAUSE = 3000;

/** A rejected call is told to try again after this time if no better time is known. */
export const RETRY_SOON = 100;

export interface Shedding extends Omit<wire.Rejection, "reason"> {
  /** The fraction of the calls that the circuit admits. */
  readonly share: number;
  /** Why the circuit sheds calls. */
  readonly explanation: string | undefined;
  /** Marks a stop. */
  readonly isDown: boolean;
  /** A rejected call is told to try again after about this time. */
  readonly retryAfter: number;
  /** The reason that a rejection states: that of the last failure, or else `explanation`. */
  readonly reason: string | undefined;
}

/**
 * The offline breaker opens for the time `open`: after `failures` in a row, or at the `rate` among
 * at least `minCalls` of the last `window`. A `rate` of 0 turns that rule off.
 */
export class OfflineRules {
  readonly failures: number;
  readonly rate: number;
  readonly minCalls: number;
  readonly window: number;
  readonly open: number;

  constructor(rules: wire.OfflineRules) {
    this.failures = wire.limit(rules.failures);
    this.rate = rules.rate ?? 0;
    this.minCalls = rules.min_calls ?? 0;
    this.window = Math.max(rules.window_ms ?? 10_000, 1);
    this.open = rules.open_ms ?? Infinity;
  }
}

/** The rules by class, or by `4xx` and `5xx`. A run of `holdAfter` failures begins a hold. */
export class ClassRules extends Map<string, { ignored: boolean; holdAfter: number; implied: boolean }> {
  /** Whether the user has set a rule for this name. The node adds the `implied` ones. */
  states(name: string): boolean {
    return this.get(name)?.implied === false;
  }

  /** The key of the rule that counts the failures of a class, or "" for the general rule. */
  ruleOf(errorClass: string): string {
    if (this.size === 0) return "";
    if (this.has(errorClass)) return errorClass;
    const range = /^[45]\d\d$/.test(errorClass) ? `${errorClass.charAt(0)}xx` : "";
    return this.has(range) ? range : "";
  }

  /** Whether the user has set a rule that counts the failures of a class. */
  counts(errorClass: string): boolean {
    return this.states(this.ruleOf(errorClass)) && !this.ignores(errorClass);
  }

  ignores(errorClass: string): boolean {
    return !!this.get(this.ruleOf(errorClass))?.ignored;
  }
}

export class View {
  tag: string;
  revision: number;
  readonly admit: "all" | "none" | "ask" | "missing";
  readonly missing: boolean;
  readonly state: State;
  readonly generation: number | undefined;
  /** Why the circuit is open. Rejections state it. */
  readonly reason: string | undefined;
  /** When the open period ends. */
  readonly retryAt: number;
  /** The end of the mode, or 0 without one. */
  readonly modeUntil: number;
  /** When the ramp ends. Without a ramp, this time has passed. */
  readonly rampUntil: number;
  readonly shedding: Shedding | undefined;
  /** A call that runs for this long counts as slow. 0 means that no call does. */
  readonly slow: number;
  /** How many failures in a row begin a hold, among those that count for the general rule. */
  readonly holdAfter: number;
  readonly classes = new ClassRules();
  readonly offline: OfflineRules;
  /** When the ramp began. */
  private readonly rampFrom: number;
  /** The ramp always admits at least this fraction of the calls. */
  private readonly rampMin: number;

  constructor(view: Partial<wire.View>, now: number) {
    this.tag = view.tag ?? "";
    this.revision = view.revision ?? 0;
    this.missing = isMissing(view);
    this.admit = this.missing ? "missing" : (view.admit as View["admit"]);
    this.state = this.missing ? "closed" : (view.state ?? "closed");
    this.generation = this.missing ? undefined : (view.generation ?? 0);
    this.reason = view.reason;
    this.retryAt = now + (view.retry_after_ms ?? Infinity);
    this.modeUntil = view.mode ? now + (view.mode.remaining_ms ?? Infinity) : 0;
    this.rampFrom = now - (view.ramp?.elapsed_ms ?? 0);
    this.rampUntil = this.rampFrom + (view.ramp?.total_ms ?? 0);
    this.rampMin = view.ramp?.min ?? 0;
    this.shedding = view.shedding && {
      ...view.rejection,
      share: view.shedding.share ?? 0,
      explanation: view.shedding.reason,
      isDown: this.admit === "all" && !!view.rejection?.down,
      retryAfter: view.rejection?.retry_after_ms ?? RETRY_SOON,
      reason: view.rejection?.reason ?? view.shedding.reason,
    };
    this.slow = view.slow_ms ?? 0;
    this.holdAfter = wire.limit(view.hold_after);
    for (const [name, rule] of Object.entries(view.classes ?? {})) {
      this.classes.set(name, {
        ignored: rule.ignored ?? false,
        holdAfter: wire.limit(rule.hold_after),
        implied: rule.implied ?? false,
      });
    }
    this.offline = new OfflineRules(view.offline ?? {});
  }

  /** The fraction of the calls that the ramp admits now. Valid only before `rampUntil`. */
  admittedShare(now: number): number {
    return Math.max(this.rampMin, (now - this.rampFrom) / (this.rampUntil - this.rampFrom));
  }
}

export function isMissing(view: Partial<wire.View>): boolean {
  return view.admit !== "all" && view.admit !== "none" && view.admit !== "ask";
}

/** The view of a missing circuit: the declared `policy` over the cluster's `defaults`. */
export function rulesOf(
  policy: wire.Policy,
  standalone: boolean,
  defaults?: wire.OfflineRules,
): Partial<wire.View> {
  const base = defaults ?? { failures: 5, open_ms: 60_000 };
  const rules = Object.entries(policy.classes?.rules ?? {});
  // A standalone client ignores the options that need a cluster.
  const further = standalone ? {} : policy;
  // The offline breaker has only one count, so the lower of these two thresholds opens it.
  const failures = [policy.max_attempts ?? base.failures, further.failure_count_threshold];
  let open = (policy.expiry ? policy.expiry.ms : base.open_ms) ?? Infinity;
  // A progressive open period grows with each opening. The offline breaker uses its first length.
  if (further.expiry_strategy === "progressive") {
    open = Math.min(further.initial_expiry_ms ?? open, further.max_expiry_ms ?? Infinity);
  }
  return {
    offline: {
      failures: Math.min(...failures.map(wire.limit)),
      rate: policy.failure_rate_threshold ?? base.rate ?? 0,
      min_calls: Math.min(policy.minimum_calls ?? base.min_calls ?? 20, policy.window?.calls ?? Infinity),
      window_ms: policy.window?.ms ?? base.window_ms ?? 10_000,
      open_ms: further.adaptive ? Math.min(open, ADAPTIVE_PAUSE) : open,
    },
    classes: Object.fromEntries(
      rules.map(([name, rule]) => [name, { ignored: rule.ignored, hold_after: rule.max_attempts }]),
    ),
  };
}

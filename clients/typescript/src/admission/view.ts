/** What a node says about a circuit, with times of this process instead of durations. */

import type { State } from "../base/errors.js";
import * as wire from "../base/wire.js";

/** The longest opening of an adaptive circuit that decides alone. */
const ADAPTIVE_PAUSE = 3000;

/** A rejected call that has no better hint can be tried again after this time. */
export const RETRY_SOON = 100;

export interface Shedding {
  /** The share of calls that an adaptive circuit admits. */
  readonly share: number;
  readonly explanation: string | undefined;
  /** The fleet is stopped, and only a trickle of calls passes. */
  readonly isDown: boolean;
  /** This field and the next three describe the rejections. */
  readonly retryAfter: number;
  readonly spacing: number;
  readonly maxBacklog: number;
  readonly reason: string | undefined;
}

export class Reporting {
  readonly failures: boolean;
  readonly nextSuccess: boolean;
  readonly slowCalls: boolean;
  readonly retryAfter: boolean;
  readonly share: number | undefined;
  readonly failureFactor: number;
  readonly burst: number;
  readonly every: number;
  readonly everyCalls: number;
  readonly rates: boolean;
  readonly order: boolean;
  readonly load: boolean;
  /** Whether the calls since the last regular report matter. */
  readonly needsPeriod: boolean;

  constructor(report: wire.Reporting) {
    this.failures = report.failures ?? false;
    this.nextSuccess = report.next_success ?? false;
    this.slowCalls = report.slow_calls ?? false;
    this.retryAfter = report.retry_after ?? false;
    this.share = report.share;
    this.failureFactor = Math.max(report.failure_factor ?? 1, 1);
    this.burst = report.burst_ms ?? 0;
    this.every = wire.limit(report.every_ms);
    this.everyCalls = wire.limit(report.every_calls);
    this.rates = report.rates ?? false;
    this.order = report.order ?? false;
    this.load = report.load ?? false;
    this.needsPeriod = this.rates || this.everyCalls < Infinity;
  }
}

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

/** The rules by the names of classes, and of the ranges `4xx` and `5xx`. */
export class ClassRules extends Map<string, { ignored: boolean; holdAfter: number; implied: boolean }> {
  /** Whether the user has a rule for this name. The node adds the implied ones. */
  states(name: string): boolean {
    return this.get(name)?.implied === false;
  }

  /** The entry that counts the failures of a class, or "" for the rule of the circuit. */
  ruleOf(errorClass: string): string {
    if (this.size === 0) return "";
    if (this.has(errorClass)) return errorClass;
    const range = /^[45]\d\d$/.test(errorClass) ? `${errorClass.charAt(0)}xx` : "";
    return this.has(range) ? range : "";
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
  readonly reason: string | undefined;
  readonly retryAt: number;
  /** The end of the mode, or 0 without one. */
  readonly modeUntil: number;
  readonly rampUntil: number;
  readonly shedding: Shedding | undefined;
  readonly slow: number;
  readonly holdAfter: number;
  readonly classes = new ClassRules();
  readonly offline: OfflineRules;
  private readonly rampFrom: number;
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
      share: view.shedding.share ?? 0,
      explanation: view.shedding.reason,
      isDown: this.admit === "all" && !!view.rejection?.down,
      retryAfter: view.rejection?.retry_after_ms ?? RETRY_SOON,
      spacing: view.rejection?.spacing_ms ?? 0,
      maxBacklog: view.rejection?.max_backlog_ms ?? 0,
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

  /** The share of calls that the ramp admits before `rampUntil`. */
  admittedShare(now: number): number {
    return Math.max(this.rampMin, (now - this.rampFrom) / (this.rampUntil - this.rampFrom));
  }
}

export function isMissing(view: Partial<wire.View>): boolean {
  return view.admit !== "all" && view.admit !== "none" && view.admit !== "ask";
}

/** The rules of a circuit that the cluster does not have: its policy over `defaults`. */
export function rulesOf(
  policy: wire.Policy,
  standalone: boolean,
  defaults?: wire.OfflineRules,
): Partial<wire.View> {
  const base = defaults ?? { failures: 5, open_ms: 60_000 };
  const rules = Object.entries(policy.classes?.rules ?? {});
  // A standalone client ignores the options that `further` gives, and warns of them.
  const further = standalone ? {} : policy;
  const failures = [policy.max_attempts ?? base.failures, further.failure_count_threshold];
  let open = (policy.expiry ? policy.expiry.ms : base.open_ms) ?? Infinity;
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

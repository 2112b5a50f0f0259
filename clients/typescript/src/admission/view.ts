/**
 * The view of a circuit: what the cluster tells this client to do.
 *
 * The rules of a policy run in the cluster. A client gets only their result, the *view*. Its field
 * `admit` says what to do with a call: `all` admits it, `none` rejects it, `ask` needs the
 * cluster's permit, and `missing` means that the circuit is not registered. The view also says when
 * to report outcomes, and how to decide if the cluster becomes unreachable.
 *
 * A view has durations, because the clocks of machines differ. For example, it says `none` with a
 * `retry_after_ms` of 40,000. The client turns that into a time of its own clock, 40 s after the
 * view's arrival.
 *
 * Times are in milliseconds, and "never" and "off" usually become `Infinity`. fleet.proto documents
 * each field.
 *
 * Terms:
 *
 * - A *generation* is a number that rises with each change of the circuit's state. A call belongs
 *   to the generation that has admitted it, and only calls of the current one can change the state.
 * - A *revision* is a position in the cluster's log of events. The view with the higher one is
 *   newer.
 * - A *mode* is an operator's order that overrules the policy, such as `forced_open`.
 * - A *ramp* admits a rising share of the calls after the circuit has closed.
 * - *Shedding* is how an adaptive circuit rejects calls without opening: it admits only a share of
 *   them, or limits how many run at a time.
 * - The *class* of a failure is a name such as `timeout` or `503`. A policy can have a *rule* for a
 *   class, which ignores its failures or counts them separately.
 * - A *hold* makes new calls wait for the cluster's answer, after this client's own failures were
 *   enough to open the circuit.
 * - The *offline breaker* is a circuit breaker in this process. It decides while the cluster
 *   cannot, and during a suspension, in which the cluster stops this client alone.
 * - A *sampled* call is one of a random share that the client reports at once. In a large fleet,
 *   only these count for the rule about consecutive failures.
 * - A *standalone* client has no cluster at all.
 */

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
  /** The base time to retry of a rejected call. `Backlog` spreads it by the next two fields. */
  readonly retryAfter: number;
  readonly spacing: number;
  readonly maxBacklog: number;
  /** The reason that a rejection states: that of the last failure, or else `explanation`. */
  readonly reason: string | undefined;
}

/** When and how the cluster wants outcomes reported. */
export class Reporting {
  /** This field and the next three say what is reported at once. */
  readonly failures: boolean;
  readonly nextSuccess: boolean;
  readonly slowCalls: boolean;
  readonly retryAfter: boolean;
  /** The share of successes that are sampled. Undefined if the client does not sample. */
  readonly share: number | undefined;
  /** Failures are sampled this many times as often. */
  readonly failureFactor: number;
  /** If the failures that begin a hold take at most this long each, all count as sampled. */
  readonly burst: number;
  /** The longest time between two regular reports. `everyCalls` is the most calls. */
  readonly every: number;
  readonly everyCalls: number;
  /** Whether reports state the calls for rates, the order of outcomes, and the running calls. */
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

/**
 * The rules of the offline breaker. It opens for the time `open` after `failures` in a row. It also
 * opens if a share of `rate` fails among at least `minCalls` in the time `window`.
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

/** The rules by the names of classes, and of the ranges `4xx` and `5xx`. */
export class ClassRules extends Map<string, { ignored: boolean; holdAfter: number; implied: boolean }> {
  /**
   * Whether the user has set a rule for this name. An `implied` rule is one that the node has
   * added, such as that for the 404s of an adaptive circuit.
   */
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
  /** Identifies the content, so that a node need not send an unchanged view again. */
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
  /** A call that takes longer is slow. 0 means no limit. */
  readonly slow: number;
  /** The failures in a row that begin a hold. */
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

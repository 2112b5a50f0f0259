/** The options with which a circuit is registered. */

import { checkNumber, ConfigError, refuseUnknown } from "./errors.js";
import type * as wire from "./wire.js";

/**
 * The options of docs/reference/policies.md. Those that are undefined are inherited from the
 * cluster. Times are in milliseconds, and shares from 0 to 1. The cluster checks the exact limits.
 */
export interface Policy {
  /** Consecutive failures that open the circuit. */
  maxAttempts?: number | "off" | undefined;
  /** How long the circuit stays open. */
  expiry?: number | "never" | undefined;
  expiryStrategy?: "fixed" | "progressive" | undefined;
  initialExpiry?: number | undefined;
  maxExpiry?: number | undefined;
  backoffFactor?: number | undefined;
  expiryJitter?: number | undefined;
  /** Concurrent probes in the whole fleet. */
  halfOpenMaxProbes?: number | undefined;
  halfOpenSuccesses?: number | undefined;
  halfOpenFailures?: number | undefined;
  halfOpenTimeout?: number | undefined;
  halfOpenTimeoutTo?: "open" | "closed" | undefined;
  probeTimeout?: number | undefined;
  /** The time over which rates are measured. */
  window?: number | undefined;
  /** A number of calls instead of `window`. */
  windowCalls?: number | undefined;
  minimumCalls?: number | undefined;
  failureRateThreshold?: number | undefined;
  failureCountThreshold?: number | undefined;
  slowCallDuration?: number | undefined;
  slowCallRateThreshold?: number | undefined;
  slowAsFailure?: boolean | undefined;
  minReporters?: number | undefined;
  /** For each class of failures: how many in a row open the circuit. */
  classes?: Readonly<Record<string, number | "off" | "ignored">> | undefined;
  rampDuration?: number | undefined;
  rampMin?: number | undefined;
  honorRetryAfter?: boolean | undefined;
  /** Sheds load by the results of the whole fleet, instead of opening for all. */
  adaptive?: boolean | undefined;
  /** Lets `minimumCalls` and a window of calls grow with the number of clients. */
  windowPerClient?: boolean | undefined;
}

type Encoder = (name: string, value: unknown) => [field: string, value: unknown];

const OFF = 2 ** 32 - 1;
const fieldOf = (name: string): string => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
const milliseconds = (name: string, value: unknown): number => Math.ceil(checkNumber(name, value, 0, OFF));
const duration: Encoder = (name, value) => [`${fieldOf(name)}_ms`, milliseconds(name, value)];
const share: Encoder = (name, value) => [fieldOf(name), checkNumber(name, value, 0, 1)];
const count: Encoder = (name, value) => [fieldOf(name), integer(name, value, 1)];

const ENCODERS: Record<keyof Policy, Encoder> = {
  maxAttempts: (name, value) => ["max_attempts", attempts(name, value)],
  expiry: (name, value) => [name, value === "never" ? { never: true } : { ms: milliseconds(name, value) }],
  expiryStrategy: oneOf("fixed", "progressive"),
  initialExpiry: duration,
  maxExpiry: duration,
  backoffFactor: (name, value) => [fieldOf(name), checkNumber(name, value, 1, 100)],
  expiryJitter: share,
  halfOpenMaxProbes: count,
  halfOpenSuccesses: count,
  halfOpenFailures: count,
  halfOpenTimeout: duration,
  halfOpenTimeoutTo: oneOf("open", "closed"),
  probeTimeout: duration,
  window: (name, value) => ["window", { ms: milliseconds(name, value) }],
  windowCalls: (name, value) => ["window", { calls: integer(name, value, 2) }],
  minimumCalls: count,
  failureRateThreshold: share,
  failureCountThreshold: (name, value) => [fieldOf(name), integer(name, value, 0)],
  slowCallDuration: duration,
  slowCallRateThreshold: share,
  slowAsFailure: oneOf(false, true),
  minReporters: count,
  classes: (name, value) => [name, { rules: classRules(value) }],
  rampDuration: duration,
  rampMin: share,
  honorRetryAfter: oneOf(false, true),
  adaptive: oneOf(false, true),
  windowPerClient: oneOf(false, true),
};
/** The fields that the offline breaker obeys. `rulesOf` reads them. */
const OFFLINE_FIELDS = ["max_attempts", "expiry", "failure_rate_threshold", "minimum_calls", "classes"];

/** @internal The options of a policy that have no effect without a cluster. */
export function ignoredOptions(policy: wire.Policy): string[] {
  return Object.entries(policy).flatMap(([field, value]) => {
    if (field === "window") return policy.window?.calls === undefined ? [] : ["windowCalls"];
    if (OFFLINE_FIELDS.includes(field) || value === false || value === "fixed") return [];
    return Object.keys(ENCODERS).filter((name) => fieldOf(name) === field.replace(/_ms$/, ""));
  });
}

/** @internal Throws a `ConfigError` for an unknown option, or for a value of the wrong kind. */
export function encodePolicy(policy: Policy): wire.Policy {
  refuseUnknown(policy, Object.keys(ENCODERS), "a policy");
  if (policy.window !== undefined && policy.windowCalls !== undefined) {
    throw new ConfigError("set only one of window and windowCalls");
  }
  const options = Object.entries(policy).filter(([, value]) => value !== undefined);
  return Object.fromEntries(options.map(([name, value]) => ENCODERS[name as keyof Policy](name, value)));
}

function integer(name: string, value: unknown, least: number): number {
  const number = checkNumber(name, value, least, OFF);
  if (!Number.isInteger(number)) throw new ConfigError(`${name} must be an integer, not ${number}`);
  return number;
}

function attempts(name: string, value: unknown): number {
  return value === "off" ? OFF : integer(name, value, 1);
}

function oneOf(...choices: (string | boolean)[]): Encoder {
  return (name, value) => {
    if (choices.some((choice) => choice === value)) return [fieldOf(name), value];
    throw new ConfigError(`${name} must be ${choices.join(" or ")}`);
  };
}

function classRules(classes: unknown): object {
  if (typeof classes !== "object" || classes === null) throw new ConfigError("classes must be an object");
  return Object.fromEntries(
    Object.entries(classes).map(([name, rule]) => [
      name,
      rule === "ignored" ? { ignored: true } : { max_attempts: attempts(`the class ${name}`, rule) },
    ]),
  );
}

/** A circuit breaker that all processes of a service share. See README.md. */

export {
  BramaError,
  ClusterError,
  type Condition,
  ConfigError,
  RejectedError,
  type RejectionCause,
  type SheddingCause,
  type State,
  TimeoutError,
} from "./base/errors.js";
export type { CircuitName, FailureOptions, Outcome } from "./base/hooks.js";
export type { Logger } from "./base/log.js";
export type { Policy } from "./base/policy.js";
export type { ClientOptions } from "./base/settings.js";
export type { Call, FailureDetails } from "./call.js";
export { type BreakerEvents, type BreakerOptions, CircuitBreaker } from "./circuit-breaker.js";
export type {
  CallOptions,
  Circuit,
  CircuitOptions,
  Limit,
  Shedding,
  Status,
  WaitOptions,
} from "./circuit.js";
export { Client, type Health, isolate, type SubscribeOptions } from "./client.js";
export { type FetchOptions, guardFetch, type OtherFetch } from "./fetch.js";
export type { CircuitEvent, Subscription } from "./session/subscription.js";

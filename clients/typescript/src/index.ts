/** A circuit breaker that all processes of a service share. See README.md. */

export { type BreakerEvents, type BreakerOptions, CircuitBreaker } from "./circuit-breaker.js";
export type { Call, FailureDetails } from "./call.js";
export type { CallOptions, Circuit, CircuitOptions, Limit, Shedding, Status } from "./circuit.js";
export { Client, type Health, isolate, type SubscribeOptions } from "./client.js";
export {
  BramaError,
  ClusterError,
  type Condition,
  ConfigError,
  RejectedError,
  type RejectionCause,
  type State,
  TimeoutError,
} from "./errors.js";
export { type FetchOptions, guardFetch, type OtherFetch } from "./fetch.js";
export type { CircuitName, FailureOptions, Outcome } from "./hooks.js";
export type { Logger } from "./log.js";
export type { Policy } from "./policy.js";
export type { ClientOptions } from "./settings.js";
export type { CircuitEvent, Subscription } from "./subscription.js";

/** The messages: "Encoding" in docs/internals/protocol.md. fleet.proto documents the fields. */

import type { Condition, SheddingCause, State } from "./errors.js";

export interface Name {
  scope?: string;
  identifier: string;
}

export interface Problem {
  reason?: string;
  message?: string;
}

export interface Policy {
  [option: string]: unknown;
  max_attempts?: number;
  failure_rate_threshold?: number;
  failure_count_threshold?: number;
  minimum_calls?: number;
  adaptive?: boolean;
  expiry_strategy?: string;
  initial_expiry_ms?: number;
  max_expiry_ms?: number;
  window?: { ms?: number; calls?: number };
  expiry?: { ms?: number; never?: boolean };
  classes?: { rules: Record<string, { ignored?: boolean; max_attempts?: number }> };
}

export interface Registration {
  policy?: Policy;
  metadata: Record<string, string>;
  follow?: boolean | undefined;
  follow_by_default?: boolean | undefined;
  process_age_ms?: number;
}

export interface PolicyNote {
  name: Name;
  kind: string;
  text: string;
}

export interface Wanted {
  name: Name;
  tag?: string;
  seen?: number;
  register?: Registration | undefined;
}

/** When and how the cluster wants outcomes reported. Without `share`, all calls are sampled. */
export interface Reporting {
  failures?: boolean;
  next_success?: boolean;
  slow_calls?: boolean;
  retry_after?: boolean;
  share?: number;
  failure_factor?: number;
  burst_ms?: number;
  every_ms?: number;
  every_calls?: number;
  rates?: boolean;
  order?: boolean;
  load?: boolean;
  first_items?: boolean;
}

export interface Limit {
  running?: number;
  rate?: number;
  share?: number;
  max_call_ms?: number;
}

export interface Load {
  running: number;
  success_us: number;
  timeout_ms: number;
  share: number;
}

export interface OfflineRules {
  failures?: number;
  rate?: number;
  min_calls?: number;
  window_ms?: number;
  open_ms?: number;
}

export interface Suspension {
  revision: number;
  sessions?: string[];
  remaining_ms?: number;
  reason?: string;
  message?: string;
}

export interface Rejection {
  down?: boolean;
  cause?: SheddingCause;
  retry_after_ms?: number;
  reason?: string;
  spacing_ms?: number;
  max_backlog_ms?: number;
}

export interface View {
  name: Name;
  tag?: string;
  revision?: number;
  admit?: string;
  state?: State;
  generation?: number;
  reason?: string;
  retry_after_ms?: number;
  mode?: { remaining_ms?: number };
  ramp?: { elapsed_ms?: number; total_ms?: number; min?: number };
  shedding?: { share?: number; reason?: string };
  rejection?: Rejection;
  limit?: Limit;
  suspension?: Suspension;
  hold_after?: number;
  slow_ms?: number;
  classes?: Record<
    string,
    { ignored?: boolean | undefined; hold_after?: number | undefined; implied?: boolean }
  >;
  report?: Reporting;
  offline?: OfflineRules;
  unregistered?: boolean;
  error?: Problem;
}

export type Counts = Record<string, number>;

export interface Tally {
  summary: Counts;
  classes?: Counts;
  sample?: Counts;
  order?: number[];
}

export interface Facts {
  status?: number | undefined;
  codes?: string[];
  sqlstate?: string;
  types?: string[];
  number?: number;
  fatal?: boolean;
  members?: Facts[];
  timeout?: boolean;
  network?: boolean;
  retry_after_ms?: number | undefined;
}

export interface FailureFacts extends Facts {
  class: string;
  failures: number;
  duration_ms?: number;
}

export interface Item extends Tally {
  name: Name;
  generation?: number;
  permit_id?: string;
  results?: Tally;
  load?: Load;
  consecutive?: Counts;
  facts?: FailureFacts[];
  client_errors?: Counts;
  streams?: Counts;
  unanswered?: { running: number; cancelled: number };
  reason?: string;
  retry_after_ms?: number | undefined;
}

export interface Permit {
  answer?: { admitted?: boolean; generation?: number; permit_id?: string };
  pause_ms?: number;
  error?: Problem;
}

export interface SyncRequest {
  cluster_id?: string;
  circuits?: Wanted[];
  session?: { id: string; sequence: number };
  items?: Item[];
  can_wait?: boolean;
  acquire?: { name: Name; permit_id: string }[];
}

export interface SyncResponse {
  header: { cluster_id: string };
  has_quorum?: boolean;
  more?: boolean;
  pace?: {
    report_ms?: number;
    max_share?: number;
    heartbeat_ms?: number;
    spread_ms?: number;
    keep_ms?: number;
  };
  views?: View[];
  results?: { error?: Problem }[];
  permits?: Permit[];
  warning?: string;
  policy_notes?: PolicyNote[];
}

export interface Status {
  [field: string]: unknown;
  state: State;
  condition?: Condition;
  replicated_condition?: Exclude<Condition, "failing">;
  generation?: number;
  failure_count?: number;
  totals?: Counts;
  shedding?: { share: number };
  limit?: Required<Limit> & { total: number };
}

export interface Event {
  [field: string]: unknown;
  type: string;
  subtype?: string;
  name?: Name;
  previous_state?: State;
  new_state?: State;
  condition?: Condition;
  reason?: string | undefined;
}

/** An event, or the progress between events. */
export interface EventMessage {
  event?: Event;
  progress?: { has_quorum?: boolean };
  has_quorum?: boolean;
}

/** A key for maps. It is unique, because names have no control characters. */
export function keyOf(name: Name): string {
  return `${name.scope ?? ""}\n${name.identifier}`;
}

export function labelOf(name: Name): string {
  return name.scope ? `${name.scope} / ${name.identifier}` : name.identifier;
}

/** Reads a field in which 0 means "no limit". */
export function limit(value: number | undefined): number {
  return value === undefined || value === 0 ? Infinity : value;
}

// The types of the JSON that a node sends, as far as this page uses them. /openapi.json describes
// all of it.

/**
 * @typedef {{ scope?: string, identifier: string }} CircuitName
 *
 * @typedef {"closed" | "open" | "half_open"} State
 *
 * @typedef {"down" | "limited" | "failing" | "forced" | "healthy"} Condition
 *
 * @typedef {"normal" | "forced_open" | "forced_closed" | "metrics_only"} Mode
 *
 * @typedef {{ ms?: number, never?: boolean }} Expiry
 *
 * @typedef {Record<string, unknown>} Policy Option to value.
 *
 * @typedef {{ source: string, profile?: string, options: string[] }} InheritedOptions
 *
 * @typedef {Policy & { max_attempts: number, expiry: Expiry, own: string[], profile?: string,
 *   inherited?: InheritedOptions[], warnings?: string[] }} EffectivePolicy
 *
 * @typedef {{ calls: number, failures: number, slow: number, reported_failures: number }} WindowFigures
 *
 * @typedef {{ kind: string, class?: string, figure: number, calls: number }} DecidingRule
 *
 * @typedef ModeStatus
 * @property {Mode} mode
 * @property {string} set_at
 * @property {string} [ends_at]
 * @property {string} [reason]
 * @property {string} [actor]
 * @property {State} underlying_state The state by the policy. Clients obey `state` of the circuit.
 * @property {string} [underlying_opened_at]
 * @property {string} [underlying_expires_at]
 * @property {string} [underlying_changed_at]
 *
 * @typedef Circuit
 * @property {CircuitName} name
 * @property {Condition} condition
 * @property {number} [condition_revision] The revision at which `condition` was known to hold, if
 *   that is not `revision`. The dashboard adds it.
 * @property {boolean} [condition_incomplete] The node does not follow its calls.
 * @property {number} [admitted_share] It is measured, unlike the share of `shedding`.
 * @property {State} state
 * @property {number} generation
 * @property {number} failure_count
 * @property {EffectivePolicy} [policy] Absent until it is known.
 * @property {string} [opened_at]
 * @property {string} [expires_at]
 * @property {number} openings_in_a_row
 * @property {string} [last_success_at]
 * @property {string} [last_failure_at]
 * @property {string} [last_reason]
 * @property {{ successes: number, failures: number, ignored: number, rejected: number }} [totals]
 * @property {Record<string, number>} [client_errors] The successes that were responses with a 4xx, by status.
 * @property {{ names: string[] }} [failing_services] The services whose replicas all fail.
 * @property {{ since: string, running?: number, cancelled?: number }} [unanswered] Calls begin, and none is answered.
 * @property {number} [wrong_requests] The part of the failures that were client errors.
 * @property {string} [registered_at]
 * @property {string} [changed_at]
 * @property {Record<string, string>} metadata
 * @property {number} revision
 * @property {number} probes_in_flight
 * @property {number} probe_successes
 * @property {number} [probe_failures]
 * @property {string} [half_open_until]
 * @property {string} [ramp_ends_at]
 * @property {WindowFigures} [window]
 * @property {number} [slow_calls]
 * @property {Record<string, number>} [last_classes]
 * @property {string} [last_code]
 * @property {string} [last_meaning]
 * @property {ModeStatus} [mode] Absent: `normal`.
 * @property {Incident} [incident] With a mode, it is about the state underneath.
 * @property {Incident} [last_incident] The last one that has ended. The dashboard adds it.
 * @property {Shedding} [shedding] With a mode: what the circuit would admit.
 * @property {RunningLimit} [limit] It belongs to `shedding`.
 * @property {Division} [division] It replaces `limit`.
 *
 * @typedef {{ running: number, rate: number }} ClientLimit The calls that one replica may run at a
 *   time, and those that it may begin in a second, or 0.
 * @typedef {{ services: string[], cause: string, limit: ClientLimit, spared_clients: number }} Yielding
 * @typedef {{ yielding: Yielding[], others: ClientLimit }} Division
 *
 * @typedef {{ total: number, rate: number }} RunningLimit `total`: the calls that the fleet may run at a
 *   time. `rate`: those that one replica may begin in a second, or 0.
 *
 * @typedef {{ share: number, cause: string, reason: string, since: string, capacity?: number,
 *   throttled?: boolean }} Shedding
 *
 * @typedef {{ name: string, role: string, scopes: string[] }} Token
 *
 * @typedef {{ id: number, started_at: string, ended_at?: string, rule: string, class?: string,
 *   figure: number, window_calls: number, reason?: string, failures: number, rejected: number,
 *   shedding?: Shedding, code?: string, ended_as?: string, suspended_clients?: number,
 *   calling_clients?: number, service?: string, before_limit?: Goodput, under_limit?: Goodput }} Incident
 *
 * @typedef {{ successes_per_second: number, latency_ms?: number, measured_ms: number }} Goodput
 *
 * @typedef {{ name: CircuitName, incident: Incident }} CircuitIncident
 *
 * @typedef {{ incidents: CircuitIncident[], ongoing: number, next_before_revision: number,
 *   gaps: HistoryGap[] }} IncidentList
 *
 * @typedef CircuitEvent
 * @property {number} revision
 * @property {string} time
 * @property {CircuitName} [name]
 * @property {string} type
 * @property {State | "unspecified"} previous_state
 * @property {State | "unspecified"} new_state
 * @property {number} failure_count
 * @property {string} cause
 * @property {import("./policy.js").Change} [policy_change] Only the changed options.
 * @property {{ layer: string, owner: string, removed: boolean, change: object }} [layer_change]
 * @property {string} [reason]
 * @property {number} generation
 * @property {number} count
 * @property {{ failures: number }} [summary]
 * @property {string} [expires_at]
 * @property {number} openings_in_a_row
 * @property {DecidingRule} [rule]
 * @property {Record<string, number>} [classes]
 * @property {string} [ramp_ends_at]
 * @property {string} [actor]
 * @property {string} [origin]
 * @property {{ previous: Mode, mode: Mode, ends_at?: string }} [mode]
 * @property {{ previous_state: State, new_state: State }} [shadow]
 * @property {string} [profile]
 * @property {Token} [token]
 * @property {Incident} [incident] The incident that begins or ends with this event.
 * @property {string} [subtype] Repeats a newer `type`, which is `configured` below level 15.
 * @property {Shedding} [shedding]
 * @property {Condition} [condition] That of the circuit afterwards, if the event changes it.
 * @property {string[]} [suspects] Their sessions.
 * @property {SuspectClient[]} [suspect_clients] From feature level 9 on.
 * @property {boolean} [verified] Whether a node has verified `actor` and `origin`.
 *
 * @typedef {{ session: string, service?: string, host?: string, pid?: number }} SuspectClient The
 *   dashboard adds `pid`.
 *
 * @typedef {{ from: string, to: string }} HistoryGap
 *
 * @typedef {{ client: SuspectClient, from: string, to: string, lasts: boolean }} RecordedSuspension Its
 *   times can be outside the range of its history.
 *
 * @typedef CircuitHistory
 * @property {string} from
 * @property {string} to
 * @property {number} step_ms The length of each period.
 * @property {{ from: string, successes: number, failures: number, slow: number, ignored: number,
 *   rejected: number }[]} periods Those with calls.
 * @property {CircuitEvent[]} events
 * @property {number} events_left_out
 * @property {HistoryGap[]} gaps What no node has.
 * @property {HistoryGap[]} [stalls] The times in which the cluster took no reports.
 * @property {RecordedSuspension[]} [suspensions]
 * @property {string} [failing_since] When the current failures began.
 * @property {boolean} [failing_earlier] They can have begun before `failing_since`.
 *
 * @typedef {{ verdict: "opens" | "may_open" | "stays_closed", time: string, expires_at?: string,
 *   cause: string, rule?: DecidingRule, recorded: boolean, until?: string }} TriedOpening
 *
 * @typedef {{ from: string, to: string, openings: TriedOpening[], recorded_openings: number,
 *   calls: number, gaps: HistoryGap[], cut_at?: string }} Trial
 *
 * @typedef {{ name: string, base?: string, policy: Policy, bindings: Selector[], priority: number,
 *   origins?: import("./policy.js").Origin[] }} Profile
 *
 * @typedef {{ scope?: string, identifier?: string, metadata?: Record<string, string>, states?: State[],
 *   modes?: Mode[] }} Selector
 *
 * @typedef {{ cluster_time: string, stale?: boolean, known_at?: string }} Header With `stale` or
 *   `known_at`, the node does not know the present.
 *
 * @typedef {"current" | "stalled" | "cut_off" | "no_majority"} Contact That of a node with the others.
 *
 * @typedef CircuitTraffic The figures are those of the last 30 seconds.
 * @property {CircuitName} name
 * @property {number} calls_per_second
 * @property {number} failed_share
 * @property {number} slow_share
 * @property {number} rejected_per_second
 * @property {number} calls
 * @property {number} failures
 * @property {{ calls: number[], failures: number[], rejected: number[], ignored?: number[],
 *   slow?: number[] }} [series] The oldest first.
 * @property {string} [last_cause] The reason of the last failed call.
 * @property {number} [wrong_requests] The part of `failures` that were client errors.
 * @property {number} [stopped_clients]
 * @property {number} [success_ms] The mean time of the last successes of an adaptive circuit.
 *
 * @typedef {{ header: Header, circuits: CircuitTraffic[], total: number, incomplete: boolean,
 *   step_ms: number, stalls?: HistoryGap[] }} TrafficList
 *
 * @typedef {{ calls: number, failures: number, rejected: number }} RecentCalls
 *
 * @typedef {{ service: string, host: string, address: string, version: string, token: string,
 *   node_id: number, last_contact_at: string, dropped_outcomes: number, sessions: string[],
 *   recent?: RecentCalls, last_failure_at?: string, last_slow_at?: string, last_reason?: string,
 *   suspect: boolean, stop?: { rule: DecidingRule, since: string }, pid?: number,
 *   gone?: boolean }} Client
 *
 * @typedef {{ service: string, replicas: number, failing_replicas: number, recent?: RecentCalls,
 *   dropped_outcomes: number }} ServiceSummary
 *
 * @typedef {{ unreachable_nodes: number[], incomplete: boolean }} Coverage
 *
 * @typedef {{ header: Header, clients: Client[], total: number, services: ServiceSummary[],
 *   coverage: Coverage }} ClientList
 *
 * @typedef {{ header: Header, services: ServiceSummary[], failing: Client[], total_failing: number,
 *   total: number, coverage: Coverage }} CallerList
 *
 * @typedef {{ name: CircuitName, state: State | "unspecified", incident?: Incident, replicas: number,
 *   recent?: RecentCalls }} Dependency
 *
 * @typedef {{ header: Header, dependencies: Dependency[], total: number }} DependencyList
 *
 * @typedef NodeStatus
 * @property {{ node_id: number, revision: number }} header
 * @property {string} cluster_name
 * @property {string} role
 * @property {number} term
 * @property {number} [leader_id]
 * @property {boolean} has_quorum
 * @property {number} committed_index
 * @property {number} applied_index
 * @property {number} circuits
 * @property {number} subscribers
 * @property {string} version
 * @property {string} disk
 * @property {number} [disk_free_bytes]
 * @property {string[]} warnings
 * @property {{ kind: string, subject: string, message: string }[]} problems
 * @property {number} feature_level
 * @property {number} newest_feature_level
 * @property {{ node_id: number, client_address: string, away_ms?: number,
 *   compared?: { equal: boolean } }[]} members
 *
 * @typedef ClusterNode
 * @property {number} node_id
 * @property {string} client_address
 * @property {boolean} voter
 * @property {NodeStatus} [status]
 * @property {string} [problem]
 *
 * @typedef {{ nodes: ClusterNode[], contact: Contact }} NodeList
 */

export {};

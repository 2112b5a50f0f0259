//! Metrics of the circuit breakers: the replicated state, and what this node has applied.

use std::fmt;

use brama_core::FeatureLevel;
use brama_core::circuit::circuit_counts::CircuitCounts;
use brama_core::limits::{Limits, MAX_KEPT_BYTES};
use brama_core::machine::apply_counters::ApplyCounters;
use brama_core::status::condition::Condition;
use brama_raft::Replica;

use super::encoder::{Encoder, Number, Scale};
use crate::monitor::Conditions;

pub(super) fn write(encoder: &mut Encoder<'_>, replica: &Replica, conditions: &Conditions) -> fmt::Result {
    let (troubled, now) = (conditions.troubled(replica), replica.now());
    // One read, so that the values are consistent. It copies a few hundred bytes.
    let values = replica.read(|machine| Values {
        conditions: troubled.counts(machine),
        circuit_counts: machine.circuit_counts(),
        bulk_commands: machine.bulk_commands(),
        apply_counters: machine.apply_counters().clone(),
        limits: machine.limits(),
        sessions: machine.session_count(),
        kept: machine.kept_use(),
        newest: machine.revision(),
        oldest: machine.oldest_revision(),
        event_bytes: machine.event_bytes(),
        feature_level: machine.feature_level(),
        overdue: machine.next_due().map(|due| now.since(due)).unwrap_or_default(),
    });
    state(encoder, &values)?;
    encoder.gauge(
        "brama_kept_settings",
        "Removed circuits whose settings are kept",
        values.kept.0,
    )?;
    encoder.gauge(
        "brama_kept_settings_bytes",
        "Size of the kept settings, as their limit counts it",
        values.kept.1,
    )?;
    encoder.gauge(
        "brama_kept_settings_limit_bytes",
        "Size beyond which the largest scope forgets kept settings",
        MAX_KEPT_BYTES as u64,
    )?;
    encoder.gauge(
        "brama_conditions_incomplete",
        "1 while more circuits have calls than this node follows, so that failing ones can count as healthy",
        conditions.is_incomplete(),
    )?;
    applied(encoder, &values.apply_counters)?;
    event_log(encoder, &values)?;
    encoder.gauge(
        "brama_cluster_time_seconds",
        "Cluster time since the Unix epoch, as this node knows it",
        now.as_micros() as f64 / 1e6,
    )?;
    encoder.gauge(
        "brama_cluster_feature_level",
        "The cluster's feature level, as far as this node has applied it",
        u64::from(values.feature_level.number()),
    )?;
    encoder.gauge(
        "brama_timer_overdue_seconds",
        "Time since the earliest due timer should have fired; 0 if none is due",
        values.overdue,
    )?;
    encoder.histogram(
        "brama_timer_lateness_seconds",
        "Delay from the deadline of an open period or probe until its end was applied, on the node that fired the timer",
        Scale::Micros,
        &replica.stats().timer_micros,
    )
}

struct Values {
    conditions: [(Condition, u64); 5],
    circuit_counts: CircuitCounts,
    bulk_commands: u64,
    apply_counters: ApplyCounters,
    limits: Limits,
    sessions: u64,
    /// The names with kept settings, and their bytes.
    kept: (u64, u64),
    newest: u64,
    oldest: u64,
    event_bytes: u64,
    feature_level: FeatureLevel,
    overdue: std::time::Duration,
}

fn state(encoder: &mut Encoder<'_>, values: &Values) -> fmt::Result {
    let counts = &values.circuit_counts;
    encoder.gauges(
        "brama_circuits_by_condition",
        "Registered circuits in each condition",
        ["condition"],
        values
            .conditions
            .map(|(condition, count)| ([condition.name()], count)),
    )?;
    encoder.gauges(
        "brama_circuits",
        "Registered circuits",
        ["state"],
        [
            (["closed"], counts.closed),
            (["open"], counts.open),
            (["half_open"], counts.half_open),
        ],
    )?;
    encoder.gauges(
        "brama_circuits_with_mode",
        "Registered circuits whose mode is not normal",
        ["mode"],
        [
            (["forced_open"], counts.forced_open),
            (["forced_closed"], counts.forced_closed),
            (["metrics_only"], counts.metrics_only),
        ],
    )?;
    encoder.gauge(
        "brama_circuits_shedding",
        "Closed circuits that admit only a share of the calls",
        counts.shedding,
    )?;
    encoder.gauge(
        "brama_bulk_commands",
        "Bulk commands that are not done",
        values.bulk_commands,
    )?;
    encoder.gauge(
        "brama_probes_in_flight",
        "Probe permits that have neither a reported outcome nor expired",
        counts.permits,
    )?;
    encoder.gauge(
        "brama_sessions",
        "Client sessions in the replicated state",
        values.sessions,
    )?;
    let limits = [
        (["circuits"], values.limits.max_circuits),
        (["sessions"], values.limits.max_sessions),
        (["events"], values.limits.max_events),
        (["event_bytes"], values.limits.max_event_bytes),
    ];
    encoder.gauges(
        "brama_cluster_limit",
        "Limits of the cluster, which `brama cluster limits` changes",
        ["limit"],
        limits,
    )
}

fn applied(encoder: &mut Encoder<'_>, apply_counters: &ApplyCounters) -> fmt::Result {
    let transitions = apply_counters
        .transitions()
        .map(|(kind, cause, count)| ([kind.name(), cause.name()], count));
    encoder.counters(
        "brama_transitions_total",
        "Circuit transitions that this node applied",
        ["kind", "cause"],
        // Only possible transitions are shown while their count is 0.
        transitions
            .filter(|([kind, cause], count)| *count > 0 || POSSIBLE_TRANSITIONS.contains(&(kind, cause))),
    )?;
    encoder.counters(
        "brama_openings_total",
        "Circuits that a rule of their policy opened",
        ["rule"],
        apply_counters
            .openings()
            .map(|(rule, count)| ([rule.name()], count)),
    )?;
    encoder.counters(
        "brama_events_total",
        "Events that this node applied",
        ["kind"],
        apply_counters
            .events()
            .map(|(kind, count)| ([kind.name()], count)),
    )?;
    encoder.counters(
        "brama_added_events_total",
        "Those of the applied events whose types were added after the first release",
        ["type"],
        apply_counters
            .events()
            .filter(|(kind, _)| kind.is_added())
            .map(|(kind, count)| ([kind.name()], count)),
    )?;
    let commands = apply_counters
        .commands()
        .flat_map(|(name, done, refused)| [([name, "done"], done), ([name, "refused"], refused)]);
    encoder.counters(
        "brama_commands_total",
        "Commands that this node applied",
        ["command", "result"],
        commands,
    )?;
    let (done, refused) = apply_counters
        .commands()
        .find(|(name, ..)| *name == "report")
        .map_or((0, 0), |(_, done, refused)| (done, refused));
    encoder.counters(
        "brama_report_batches_total",
        "Report batches that this node applied",
        ["result"],
        [
            (["new"], done - apply_counters.repeated()),
            (["repeated"], apply_counters.repeated()),
            (["refused"], refused),
        ],
    )?;
    encoder.counter(
        "brama_session_overflows_total",
        "Report batches that count at least once, because the table of sessions was full",
        apply_counters.session_overflows(),
    )?;
    encoder.counters(
        "brama_report_items_total",
        "Items of new report batches; an item has the outcomes of one circuit",
        ["result"],
        apply_counters.items().map(|(result, count)| ([result], count)),
    )?;
    let outcomes = apply_counters.outcomes();
    let outcomes = [
        (["success"], outcomes.successes),
        (["failure"], outcomes.failures),
        (["slow"], apply_counters.slow_calls()),
        (["ignored"], outcomes.ignored),
        (["rejected"], outcomes.rejected),
    ];
    encoder.counters(
        "brama_report_outcomes_total",
        "Call outcomes in new report batches, including late ones",
        ["outcome"],
        outcomes,
    )
}

/// The possible transitions, by kind and cause.
const POSSIBLE_TRANSITIONS: [(&str, &str); 9] = [
    ("circuit_opened", "threshold"),
    ("circuit_opened", "probe"),
    ("circuit_opened", "expiry"),
    ("circuit_opened", "manual"),
    ("circuit_half_opened", "expiry"),
    ("circuit_closed", "probe"),
    ("circuit_closed", "expiry"),
    ("circuit_closed", "manual"),
    ("circuit_reset", "manual"),
];

fn event_log(encoder: &mut Encoder<'_>, values: &Values) -> fmt::Result {
    let length = Number::Integer((values.newest + 1).saturating_sub(values.oldest));
    encoder.gauge("brama_event_log_events", "Events in the event log", length)?;
    encoder.gauge(
        "brama_event_log_bytes",
        "Size of the event log, as it counts towards its limit",
        values.event_bytes,
    )?;
    encoder.gauge(
        "brama_event_log_oldest_revision",
        "Revision of the oldest event in the event log",
        values.oldest,
    )?;
    encoder.gauge(
        "brama_event_log_newest_revision",
        "Revision of the newest event",
        values.newest,
    )
}

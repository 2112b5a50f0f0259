//! The fields of an event that filters can use.

use std::collections::HashMap;
use std::sync::Arc;

use cel::Value;

use brama_core::circuit::StateName;
use brama_core::command::Caller;
use brama_core::event::{
    Cause, DecidingRule, Event, EventDetails, EventKind, ModeChange, RuleKind, ShadowStates,
};
use brama_core::report::{ReportDetails, Summary};
use brama_core::status::condition::Condition;
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, ClusterTime, Name, SharedMetadata};

/// The names of the fields of `event`.
pub(crate) const NAMES: [&str; 26] = [
    "revision",
    "time",
    "scope",
    "identifier",
    "type",
    "previous_state",
    "new_state",
    "condition",
    "failure_count",
    "cause",
    "reason",
    "metadata",
    "generation",
    "count",
    "openings_in_a_row",
    "rule",
    "summary",
    "classes",
    "retry_after_ms",
    "late",
    "reporters",
    "actor",
    "origin",
    "mode",
    "shadow",
    "profile",
];
/// The only field that is true or false.
pub(crate) const BOOLEAN: &str = "late";
/// The names of the fields of `event.rule`.
const RULE: [&str; 5] = ["kind", "class", "figure", "threshold", "calls"];
/// The names of the fields of `event.summary`.
const SUMMARY: [&str; 9] = [
    "failures",
    "successes",
    "leading_failures",
    "longest_failures",
    "trailing_failures",
    "leading_successes",
    "ignored",
    "rejected",
    "slow",
];

/// The names of the fields of `event.mode`.
const MODE: [&str; 3] = ["previous", "mode", "ends_at"];
/// The names of the fields of `event.shadow`.
const SHADOW: [&str; 2] = ["previous_state", "new_state"];

/// The names of the fields of a field of `event`. `None`: it is no message.
pub(crate) fn names_within(field: &str) -> Option<&'static [&'static str]> {
    match field {
        "rule" => Some(&RULE),
        "summary" => Some(&SUMMARY),
        "mode" => Some(&MODE),
        "shadow" => Some(&SHADOW),
        _ => None,
    }
}

/// The value of `event`, with all fields of [`NAMES`]. Fields without a value are null.
pub(crate) fn of(event: &Event) -> Value {
    let optional = |value: Option<&str>| value.map_or(Value::Null, text);
    let state = |state: Option<StateName>| optional(state.map(StateName::name));
    let name = event.name.as_ref();
    let metadata: HashMap<String, Value> = event
        .metadata
        .iter()
        .map(|(key, value)| (key.to_owned(), text(value)))
        .collect();
    let details = event.details.as_deref();
    let report = details.and_then(|details| details.report.as_deref());
    let rule = details.and_then(|details| details.rule.as_deref());
    let summary = details.and_then(|details| details.summary.as_ref());
    let caller = details.map(|details| &details.caller);
    let values: [Value; NAMES.len()] = [
        number(event.revision),
        time(event.time),
        optional(name.and_then(|name| name.scope.as_deref())),
        optional(name.map(|name| &*name.identifier)),
        text(event.type_name()),
        state(event.previous_state),
        state(event.new_state),
        optional(event.condition().map(Condition::name)),
        number(event.failure_count.into()),
        text(event.cause.name()),
        optional(event.reason.as_deref()),
        metadata.into(),
        number(event.generation),
        number(event.count),
        number(event.openings_in_a_row.into()),
        rule.map_or(Value::Null, rule_value),
        summary.map_or(Value::Null, summary_value),
        classes(report.map_or(&[][..], |report| report.classes.as_slice())),
        report
            .and_then(|report| report.retry_after_ms)
            .map_or(Value::Null, number),
        Value::Bool(details.is_some_and(|details| details.late)),
        number(details.map_or(0, |details| details.reporters).into()),
        optional(caller.and_then(|caller| caller.actor.as_deref())),
        optional(caller.and_then(|caller| caller.origin.as_deref())),
        details
            .and_then(|details| details.mode.as_ref())
            .map_or(Value::Null, mode_value),
        details
            .and_then(|details| details.shadow.as_ref())
            .map_or(Value::Null, shadow_value),
        optional(details.and_then(|details| details.profile.as_deref())),
    ];
    NAMES.into_iter().zip(values).collect::<HashMap<_, _>>().into()
}

fn rule_value(rule: &DecidingRule) -> Value {
    let values: [Value; RULE.len()] = [
        text(rule.kind.name()),
        rule.class.as_deref().map_or(Value::Null, text),
        Value::Float(rule.figure),
        Value::Float(rule.threshold),
        number(rule.calls),
    ];
    RULE.into_iter().zip(values).collect::<HashMap<_, _>>().into()
}

fn summary_value(summary: &Summary) -> Value {
    let counts = [
        summary.failures,
        summary.successes,
        summary.leading_failures,
        summary.longest_failures,
        summary.trailing_failures,
        summary.leading_successes,
        summary.ignored,
        summary.rejected,
        summary.slow,
    ];
    let fields = SUMMARY.into_iter().zip(counts.map(number));
    fields.collect::<HashMap<_, _>>().into()
}

fn mode_value(change: &ModeChange) -> Value {
    let values: [Value; MODE.len()] = [
        text(change.previous.name()),
        text(change.mode.name()),
        change.ends_at.map_or(Value::Null, time),
    ];
    MODE.into_iter().zip(values).collect::<HashMap<_, _>>().into()
}

fn shadow_value(states: &ShadowStates) -> Value {
    let states = [states.previous_state, states.new_state].map(|state| text(state.name()));
    SHADOW.into_iter().zip(states).collect::<HashMap<_, _>>().into()
}

fn classes(classes: &[(Name, u64)]) -> Value {
    let classes = classes.iter();
    classes
        .map(|(class, failures)| (class.to_string(), number(*failures)))
        .collect::<HashMap<_, _>>()
        .into()
}

/// An event with a value in every field.
pub(crate) fn sample() -> Event {
    Event {
        subkind: None,
        revision: 1,
        time: ClusterTime::from_micros(1_700_000_000_000_000),
        name: CircuitName::new(Some("scope"), "identifier").ok(),
        kind: EventKind::CircuitOpened,
        previous_state: Some(StateName::Closed),
        new_state: Some(StateName::Open),
        failure_count: 5,
        cause: Cause::Threshold,
        reason: Some("reason".into()),
        metadata: SharedMetadata::default(),
        generation: 2,
        count: 1,
        expires_at: None,
        permit: None,
        openings_in_a_row: 1,
        details: Some(Box::new(EventDetails {
            rule: Some(Box::new(DecidingRule {
                kind: RuleKind::ClassAttempts,
                class: Some("timeout".into()),
                figure: 5.0,
                threshold: 5.0,
                calls: 0,
            })),
            summary: Some(Summary::default()),
            report: Some(Box::new(ReportDetails {
                sample: None,
                classes: vec![("timeout".into(), 5)],
                retry_after_ms: Some(1000),
                order: Default::default(),
                results: None,
                consecutive: None,
                shares_events: false,
                calls_per_pick: 0,
                load: None,
                facts: Vec::new(),
                offline: None,
                findings: Vec::new(),
                times: Default::default(),
                client_errors: Default::default(),
            })),
            reporters: 2,
            caller: Caller {
                actor: Some("actor".into()),
                origin: Some("origin".into()),
                verified: false,
            },
            mode: Some(ModeChange {
                previous: Mode::Normal,
                mode: Mode::ForcedOpen,
                ends_at: Some(ClusterTime::from_micros(1_700_000_001_000_000)),
            }),
            shadow: Some(ShadowStates {
                previous_state: StateName::Closed,
                new_state: StateName::Open,
            }),
            profile: Some("profile".into()),
            ..EventDetails::default()
        })),
    }
}

fn text(text: &str) -> Value {
    Value::String(Arc::new(text.to_owned()))
}

fn number(number: u64) -> Value {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

fn time(time: ClusterTime) -> Value {
    let micros = i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    chrono::DateTime::from_timestamp_micros(micros)
        .map_or(Value::Null, |time| Value::Timestamp(time.fixed_offset()))
}

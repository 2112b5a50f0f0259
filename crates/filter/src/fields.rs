//! The fields of an event that filters can use.

use std::collections::HashMap;

use cel::common::types::{CelBool, CelDouble, CelInt, CelMap, CelMapKey, CelNull, CelString, CelTimestamp};
use cel::common::value::Val;

use brama_core::circuit::StateName;
use brama_core::command::Caller;
use brama_core::event::{
    Cause, DecidingRule, Event, EventDetails, EventKind, ModeChange, RuleKind, ShadowStates,
};
use brama_core::report::{ReportDetails, Summary};
use brama_core::status::condition::Condition;
use brama_core::status::mode::Mode;
use brama_core::{CircuitName, ClusterTime, SharedMetadata};

/// A value of CEL, which can borrow its texts from an event.
pub(crate) type Value<'a> = Box<dyn Val + 'a>;

/// The name of a field of `event`, and what reads it.
pub(crate) type Field = (&'static str, fn(&Event) -> Value<'_>);

/// The fields of `event`. Those without a value are null.
pub(crate) const ALL: [Field; 26] = [
    ("revision", |event| number(event.revision)),
    ("time", |event| time(event.time)),
    ("scope", |event| {
        optional(event.name.as_ref().and_then(|name| name.scope.as_deref()), text)
    }),
    ("identifier", |event| {
        optional(event.name.as_ref(), |name| text(&name.identifier))
    }),
    ("type", |event| text(event.type_name())),
    ("previous_state", |event| optional(event.previous_state, state)),
    ("new_state", |event| optional(event.new_state, state)),
    ("condition", |event| {
        optional(event.condition().map(Condition::name), text)
    }),
    ("failure_count", |event| number(event.failure_count.into())),
    ("cause", |event| text(event.cause.name())),
    ("reason", |event| optional(event.reason.as_deref(), text)),
    ("metadata", |event| {
        map(event.metadata.iter().map(|(key, value)| (key, text(value))))
    }),
    ("generation", |event| number(event.generation)),
    ("count", |event| number(event.count)),
    ("openings_in_a_row", |event| {
        number(event.openings_in_a_row.into())
    }),
    ("rule", |event| {
        optional(detail(event, |all| all.rule.as_deref()), rule_value)
    }),
    ("summary", |event| {
        optional(detail(event, |all| all.summary.as_ref()), summary_value)
    }),
    ("classes", classes),
    ("retry_after_ms", |event| {
        optional(detail(event, |all| all.report.as_ref()?.retry_after_ms), number)
    }),
    ("late", |event| {
        Box::new(CelBool::from(event.details.as_ref().is_some_and(|all| all.late)))
    }),
    ("reporters", |event| {
        number(event.details.as_ref().map_or(0, |all| all.reporters).into())
    }),
    ("actor", |event| {
        optional(detail(event, |all| all.caller.actor.as_deref()), text)
    }),
    ("origin", |event| {
        optional(detail(event, |all| all.caller.origin.as_deref()), text)
    }),
    ("mode", |event| {
        optional(detail(event, |all| all.mode.as_ref()), mode_value)
    }),
    ("shadow", |event| {
        optional(detail(event, |all| all.shadow.as_ref()), shadow_value)
    }),
    ("profile", |event| {
        optional(detail(event, |all| all.profile.as_deref()), text)
    }),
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

/// The value of `event`, with only these fields.
pub(crate) fn of<'a>(event: &'a Event, fields: &[Field]) -> Value<'a> {
    map(fields.iter().map(|(name, read)| (*name, read(event))))
}

fn detail<'a, T>(event: &'a Event, read: impl FnOnce(&'a EventDetails) -> Option<T>) -> Option<T> {
    event.details.as_deref().and_then(read)
}

fn rule_value(rule: &DecidingRule) -> Value<'_> {
    let values: [Value<'_>; RULE.len()] = [
        text(rule.kind.name()),
        optional(rule.class.as_deref(), text),
        Box::new(CelDouble::from(rule.figure)),
        Box::new(CelDouble::from(rule.threshold)),
        number(rule.calls),
    ];
    map(RULE.into_iter().zip(values))
}

fn summary_value(summary: &Summary) -> Value<'_> {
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
    map(SUMMARY.into_iter().zip(counts.map(number)))
}

fn mode_value(change: &ModeChange) -> Value<'_> {
    let values: [Value<'_>; MODE.len()] = [
        text(change.previous.name()),
        text(change.mode.name()),
        optional(change.ends_at, time),
    ];
    map(MODE.into_iter().zip(values))
}

fn shadow_value(states: &ShadowStates) -> Value<'_> {
    map(SHADOW
        .into_iter()
        .zip([states.previous_state, states.new_state].map(state)))
}

fn classes(event: &Event) -> Value<'_> {
    let classes = detail(event, |all| Some(&all.report.as_ref()?.classes));
    map(classes
        .into_iter()
        .flatten()
        .map(|(class, failures)| (&**class, number(*failures))))
}

/// An event with a value in every field.
pub(crate) fn sample() -> Event {
    Event {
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
                classes: vec![("timeout".into(), 5)],
                retry_after_ms: Some(1000),
                ..ReportDetails::default()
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
        ..Event::default()
    }
}

fn map<'a>(entries: impl Iterator<Item = (&'a str, Value<'a>)>) -> Value<'a> {
    let entries = entries.map(|(key, value)| (CelMapKey::from(key), value));
    Box::new(CelMap::from(entries.collect::<HashMap<_, _>>()))
}

fn optional<'a, T>(value: Option<T>, convert: impl FnOnce(T) -> Value<'a>) -> Value<'a> {
    match value {
        Some(value) => convert(value),
        None => Box::new(CelNull),
    }
}

fn text(text: &str) -> Value<'_> {
    Box::new(CelString::from(text))
}

fn state<'a>(state: StateName) -> Value<'a> {
    text(state.name())
}

fn number<'a>(number: u64) -> Value<'a> {
    Box::new(CelInt::from(i64::try_from(number).unwrap_or(i64::MAX)))
}

fn time<'a>(time: ClusterTime) -> Value<'a> {
    let micros = i64::try_from(time.as_micros()).unwrap_or(i64::MAX);
    optional(chrono::DateTime::from_timestamp_micros(micros), |time| {
        Box::new(CelTimestamp::from(time.fixed_offset()))
    })
}

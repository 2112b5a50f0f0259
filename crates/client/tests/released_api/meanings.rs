//! The public items for meanings, the ends of incidents and selectors.

use brama_client::{
    CircuitStatus, ClientBuilder, Condition, Finding, Goodput, Incident, IncidentEnding, LimitEffect,
    Meaning, Name, OfflineCalls, Selector, SuspendedFleet, Trigger,
};

#[test]
fn meanings() {
    let finding = Finding {
        meaning: Meaning::of_class("404"),
        code: None::<Name>,
    };
    assert_eq!(finding.meaning, Meaning::WrongRequest);
    let others = [Meaning::Failure, Meaning::Throttled, Meaning::Timeout];
    assert_eq!(
        others.map(|meaning| meaning.name()),
        ["failure", "throttled", "timeout"]
    );
    let _: fn(CircuitStatus) -> Option<Finding> = |status| status.last_finding;
    let _: fn(OfflineCalls) -> [Option<u64>; 2] = |calls| [calls.probe_age_ms, calls.failure_age_ms];
    let _: fn(ClientBuilder, bool) -> ClientBuilder = ClientBuilder::warn_unseen;
}

#[test]
fn incidents() {
    assert_eq!(
        Trigger::Suspension(SuspendedFleet::default()).name(),
        "suspension"
    );
    let endings = [IncidentEnding::Unused, IncidentEnding::Replaced];
    assert_eq!(endings.map(|ending| ending.name()), ["unused", "replaced"]);
    let _: fn(Incident) -> Option<Name> = |incident| incident.code;
    let _: fn(Incident) -> Option<IncidentEnding> = |incident| incident.ended_as;
    let _: fn(Incident) -> Option<Box<LimitEffect>> = |incident| incident.limit_effect;
    let _: fn(LimitEffect) -> Goodput = |effect| effect.before.unwrap_or(effect.under);
    let _: fn(Goodput) -> (u64, u64, Option<u64>) = |of| (of.successes, of.measured_ms, of.latency_us);
}

#[test]
fn selectors() {
    let selector = Selector {
        conditions: vec![Condition::Down],
        idle_ms: 1000,
        ..Selector::default()
    };
    assert!(selector.has_condition_or_idle_time());
}

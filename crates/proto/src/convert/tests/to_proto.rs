//! Conversions from core types to messages.

use std::collections::BTreeMap;

use brama_core::access::{Rights, Role, TokenInfo};
use brama_core::circuit::StateName;
use brama_core::command::query::{CircuitStatus, Totals, WindowFigures};
use brama_core::command::reply::ItemReply;
use brama_core::command::{Caller, PermitId};
use brama_core::event::{
    Cause, DecidingRule, Event, EventDetails, EventKind, ModeChange, RuleKind, ShadowStates,
};
use brama_core::policy::{EffectivePolicy, Expiry, ExpiryStrategy, PolicyOption};
use brama_core::report::{ReportDetails, Sample};
use brama_core::selector::Pattern;
use brama_core::status::mode::{Mode, ModeStatus, UnderlyingState};
use brama_core::{CircuitName, ClusterTime, Metadata, SharedMetadata, Summary};

use super::{named, never};
use crate::convert::*;
use crate::v1;

#[test]
fn events_are_converted_with_all_fields() {
    let event = Event {
        revision: 42,
        time: ClusterTime::from_micros(1_500_000),
        name: CircuitName::new(Some("s"), "i").ok(),
        kind: EventKind::ProbeGranted,
        previous_state: Some(StateName::HalfOpen),
        new_state: Some(StateName::HalfOpen),
        failure_count: 3,
        cause: Cause::Request,
        reason: Some("why".into()),
        metadata: Metadata::from([("k", "v")]).into(),
        generation: 4,
        count: 5,
        expires_at: Some(ClusterTime::from_micros(2_000_000)),
        permit: Some(PermitId(1)),
        openings_in_a_row: 6,
        legacy_kind: None,
        subkind: None,
        details: Some(Box::new(details())),
    };
    let expected = v1::Event {
        verified: true,
        token: Some(v1::Token {
            name: "checkout".into(),
            role: v1::AccessRole::Report.into(),
            scopes: vec!["shop*".into()],
            max_calls_per_second: 21,
            expires_at: None,
            certificate: true,
            created_at: None,
            max_circuits: Some(22),
            max_streams: Some(23),
            circuits: None,
        }),
        revision: 42,
        time: Some(prost_types::Timestamp {
            seconds: 1,
            nanos: 500_000_000,
        }),
        name: named(Some("s"), "i"),
        r#type: v1::EventType::ProbeGranted.into(),
        previous_state: v1::State::HalfOpen.into(),
        new_state: v1::State::HalfOpen.into(),
        failure_count: 3,
        cause: v1::Cause::Request.into(),
        reason: Some("why".into()),
        metadata: [("k".to_owned(), "v".to_owned())].into(),
        generation: 4,
        count: 5,
        expires_at: Some(prost_types::Timestamp { seconds: 2, nanos: 0 }),
        permit_id: [vec![0; 15], vec![1]].concat(),
        openings_in_a_row: 6,
        rule: Some(v1::DecidingRule {
            kind: v1::RuleKind::ClassMaxAttempts.into(),
            class: Some("timeout".into()),
            figure: 7.0,
            threshold: 8.0,
            calls: 9,
        }),
        summary: Some(v1::Summary {
            ignored: 10,
            slow: 11,
            ..Default::default()
        }),
        classes: [("503".to_owned(), 12)].into(),
        retry_after_ms: Some(13),
        sample: Some(v1::Sample {
            calls: 14,
            failures: 15,
            slow: 16,
        }),
        late: true,
        reporters: 17,
        suspects: vec![[vec![0; 15], vec![18]].concat()],
        ramp_ends_at: Some(prost_types::Timestamp {
            seconds: 19,
            nanos: 0,
        }),
        actor: Some("alice".into()),
        origin: Some("deploy".into()),
        mode: Some(v1::ModeChange {
            previous: v1::Mode::Normal.into(),
            mode: v1::Mode::MetricsOnly.into(),
            ends_at: Some(prost_types::Timestamp {
                seconds: 20,
                nanos: 0,
            }),
        }),
        shadow: Some(v1::ShadowStates {
            previous_state: v1::State::Closed.into(),
            new_state: v1::State::Open.into(),
        }),
        profile: Some("slow".into()),
        by_registration: false,
        incident: None,
        shedding: None,
        subtype: None,
        policy_change: None,
        results: None,
        layer_change: None,
        suspect_clients: Vec::new(),
        audited: false,
        condition: None,
    };
    assert_eq!(v1::Event::from(&event), expected);
    assert_eq!(event_details(&expected).as_deref(), Some(&details()));
    let global = Event {
        name: None,
        previous_state: None,
        new_state: None,
        permit: None,
        details: None,
        ..event
    };
    let shown = v1::Event::from(&global);
    assert_eq!(event_details(&shown), None);
    assert_eq!(
        (shown.name, shown.previous_state, shown.permit_id.len()),
        (None, 0, 0)
    );
}

fn details() -> EventDetails {
    EventDetails {
        rule: Some(Box::new(DecidingRule {
            kind: RuleKind::ClassAttempts,
            class: Some("timeout".into()),
            figure: 7.0,
            threshold: 8.0,
            calls: 9,
        })),
        summary: Some(Summary {
            ignored: 10,
            slow: 11,
            ..Summary::default()
        }),
        report: Some(Box::new(ReportDetails {
            unanswered: None,
            streams: Default::default(),
            sample: Some(Sample {
                calls: 14,
                failures: 15,
                slow: 16,
            }),
            classes: vec![("503".into(), 12)],
            retry_after_ms: Some(13),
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
        late: true,
        reporters: 17,
        suspects: vec![18],
        ramp_ends_at: Some(ClusterTime::from_micros(19_000_000)),
        caller: Caller {
            actor: Some("alice".into()),
            origin: Some("deploy".into()),
            verified: true,
        },
        mode: Some(ModeChange {
            previous: Mode::Normal,
            mode: Mode::MetricsOnly,
            ends_at: Some(ClusterTime::from_micros(20_000_000)),
        }),
        shadow: Some(ShadowStates {
            previous_state: StateName::Closed,
            new_state: StateName::Open,
        }),
        profile: Some("slow".into()),
        token: Some(Box::new(TokenInfo {
            name: "checkout".into(),
            is_certificate: true,
            rights: Rights {
                role: Role::Report,
                scopes: vec![Pattern::new("shop*")],
                max_calls_per_second: 21,
                expires_at: None,
                max_circuits: Some(22),
                max_streams: Some(23),
            },
        })),
        by_registration: false,
        incident: None,
        shedding: None,
        policy_change: None,
        layer_change: None,
        suspect_clients: Vec::new(),
        audited: false,
        condition: None,
    }
}

/// What a newer node sends must not end the subscription of a client.
#[test]
fn unknown_details_are_left_out() {
    let newer = v1::Event {
        rule: Some(v1::DecidingRule {
            kind: 99,
            ..Default::default()
        }),
        suspects: vec![vec![1; 15]],
        mode: Some(v1::ModeChange {
            previous: v1::Mode::Normal.into(),
            mode: 99,
            ends_at: None,
        }),
        shadow: Some(v1::ShadowStates::default()),
        ..Default::default()
    };
    assert_eq!(event_details(&newer), None);
}

/// Equal names show that no value is converted to a wrong one.
#[test]
fn enums_have_the_names_of_the_core() {
    for rule in RuleKind::ALL {
        let expected = format!("RULE_KIND_{}", rule.name().to_uppercase());
        assert_eq!(v1::RuleKind::from(rule).as_str_name(), expected);
    }
    for cause in [
        Cause::Request,
        Cause::Threshold,
        Cause::Expiry,
        Cause::Probe,
        Cause::Manual,
        Cause::Cleanup,
    ] {
        let expected = format!("CAUSE_{}", cause.name().to_uppercase());
        assert_eq!(v1::Cause::from(cause).as_str_name(), expected);
    }
    for state in [StateName::Closed, StateName::Open, StateName::HalfOpen] {
        let message = v1::State::from(state);
        assert_eq!(
            message.as_str_name(),
            format!("STATE_{}", state.name().to_uppercase())
        );
        assert_eq!(states(&[message.into()]).unwrap(), [state]);
    }
    for known in Mode::ALL {
        let message = v1::Mode::from(known);
        let expected = format!("MODE_{}", known.name().to_uppercase());
        assert_eq!(message.as_str_name(), expected);
        assert_eq!(mode(message.into(), "mode").unwrap(), known);
    }
}

#[test]
fn circuits_are_converted_with_all_fields() {
    let at = |seconds: u64| Some(ClusterTime::from_micros(seconds * 1_000_000));
    let shown_at = |seconds: i64| Some(prost_types::Timestamp { seconds, nanos: 0 });
    let figures = WindowFigures {
        calls: 28,
        failures: 29,
        slow: 30,
        reported_failures: 31,
    };
    let status = CircuitStatus {
        unanswered: None,
        failing_services: Default::default(),
        name: CircuitName::new(None, "i").unwrap(),
        state: StateName::Open,
        generation: 2,
        failure_count: 3,
        policy: EffectivePolicy {
            max_attempts: 4,
            expiry: Expiry::Never,
            expiry_strategy: ExpiryStrategy::Progressive,
            initial_expiry_ms: Some(5),
            max_expiry_ms: Some(6),
            backoff_factor: 7.0,
            half_open_max_probes: 8,
            half_open_successes: 9,
            probe_timeout_ms: 10,
            own: vec![
                PolicyOption::Expiry,
                PolicyOption::ProbeTimeout,
                PolicyOption::Window,
            ],
            ..EffectivePolicy::default()
        },
        opened_at: at(11),
        expires_at: at(12),
        openings_in_a_row: 13,
        last_success_at: at(14),
        last_failure_at: at(15),
        last_reason: Some("r".into()),
        totals: Totals {
            successes: 16,
            failures: 17,
            ignored: 18,
            rejected: 19,
        },
        registered_at: ClusterTime::from_micros(20_000_000),
        changed_at: ClusterTime::from_micros(21_000_000),
        metadata: SharedMetadata::default(),
        revision: 22,
        probes_in_flight: 23,
        probe_successes: 24,
        probe_failures: 25,
        half_open_until: at(26),
        ramp_ends_at: at(27),
        window: Some(figures),
        reporters: 32,
        last_classes: vec![("503".into(), 33)],
        slow_calls: 34,
        mode: Some(Box::new(ModeStatus {
            mode: Mode::ForcedOpen,
            set_at: ClusterTime::from_micros(35_000_000),
            ends_at: at(36),
            reason: Some("maintenance".into()),
            caller: Caller {
                actor: Some("alice".into()),
                origin: Some("deploy".into()),
                verified: false,
            },
            underlying: UnderlyingState {
                state: StateName::HalfOpen,
                opened_at: at(37),
                expires_at: at(38),
                changed_at: ClusterTime::from_micros(39_000_000),
            },
            replaced: Vec::new(),
        })),
        slow_failures: 0,
        wrong_requests: 0,
        client_errors: Default::default(),
        incident: None,
        shedding: None,
        limit: None,
        condition: None,
        last_finding: None,
    };
    let expected = v1::Circuit {
        unanswered: None,
        failing_services: Default::default(),
        condition: v1::Condition::Forced.into(),
        replicated_condition: v1::Condition::Forced.into(),
        condition_incomplete: false,
        admitted_share: None,
        name: named(None, "i"),
        division: None,
        state: v1::State::Open.into(),
        generation: 2,
        failure_count: 3,
        policy: Some(v1::EffectivePolicy {
            max_attempts: 4,
            expiry: never(true),
            expiry_strategy: v1::ExpiryStrategy::Progressive.into(),
            initial_expiry_ms: Some(5),
            max_expiry_ms: Some(6),
            backoff_factor: 7.0,
            half_open_max_probes: 8,
            half_open_successes: 9,
            probe_timeout_ms: 10,
            own: vec!["expiry".into(), "probe_timeout".into(), "window".into()],
            ..v1::EffectivePolicy::from(&EffectivePolicy::default())
        }),
        opened_at: shown_at(11),
        expires_at: shown_at(12),
        openings_in_a_row: 13,
        last_success_at: shown_at(14),
        last_failure_at: shown_at(15),
        last_reason: Some("r".into()),
        totals: Some(v1::Totals {
            successes: 16,
            failures: 17,
            ignored: 18,
            rejected: 19,
        }),
        registered_at: shown_at(20),
        changed_at: shown_at(21),
        metadata: BTreeMap::new(),
        revision: 22,
        probes_in_flight: 23,
        probe_successes: 24,
        probe_failures: 25,
        half_open_until: shown_at(26),
        ramp_ends_at: shown_at(27),
        window: Some(v1::WindowFigures {
            calls: 28,
            failures: 29,
            slow: 30,
            reported_failures: 31,
        }),
        reporters: 32,
        last_classes: [("503".to_owned(), 33)].into(),
        slow_calls: 34,
        mode: Some(v1::ModeStatus {
            mode: v1::Mode::ForcedOpen.into(),
            set_at: shown_at(35),
            ends_at: shown_at(36),
            reason: Some("maintenance".into()),
            actor: Some("alice".into()),
            origin: Some("deploy".into()),
            underlying_state: v1::State::HalfOpen.into(),
            underlying_opened_at: shown_at(37),
            underlying_expires_at: shown_at(38),
            underlying_changed_at: shown_at(39),
            replaced: Vec::new(),
        }),
        slow_failures: 0,
        wrong_requests: 0,
        client_errors: Default::default(),
        incident: None,
        shedding: None,
        limit: None,
        last_meaning: None,
        last_code: None,
    };
    assert_eq!(v1::Circuit::from(&status), expected);
    assert_eq!(window_figures(&figures.into()), figures);
    assert_eq!(classes_of(expected.last_classes), status.last_classes);
    let mode = expected.mode.as_ref().and_then(mode_status);
    assert_eq!(mode, status.mode.as_deref().cloned());
}

#[test]
fn results_of_report_items_are_converted() {
    let counted = |late| ItemReply::Counted {
        late,
        state: StateName::Closed,
        generation: 2,
        failure_count: 3,
    };
    for (reply, result) in [
        (ItemReply::NotFound, v1::ItemResult::NotFound),
        (counted(true), v1::ItemResult::Late),
        (counted(false), v1::ItemResult::Applied),
    ] {
        assert_eq!(v1::ReportItemResponse::from(&reply).result(), result);
    }
    let shown = v1::ReportItemResponse::from(&counted(false));
    assert_eq!(
        (shown.state(), shown.generation, shown.failure_count),
        (v1::State::Closed, 2, 3)
    );
}

//! Tests that conversions lose nothing, and reject invalid messages.

mod control;
mod invalid_messages;
mod round_trip;
mod to_proto;

use std::collections::BTreeMap;

use brama_core::report::Outcome;
use brama_core::{Refusal, Summary};

use crate::v1;
use crate::v1::class_rule::Kind;

fn named(scope: Option<&str>, identifier: &str) -> Option<v1::CircuitName> {
    Some(v1::CircuitName {
        scope: scope.map(str::to_owned),
        identifier: identifier.to_owned(),
    })
}

fn ms(ms: u64) -> Option<v1::Expiry> {
    Some(v1::Expiry {
        kind: Some(v1::expiry::Kind::Ms(ms)),
    })
}

fn never(never: bool) -> Option<v1::Expiry> {
    Some(v1::Expiry {
        kind: Some(v1::expiry::Kind::Never(never)),
    })
}

/// A policy in which all options are set, to different values.
fn full_policy() -> v1::Policy {
    v1::Policy {
        max_attempts: Some(7),
        expiry: ms(1000),
        expiry_strategy: Some(v1::ExpiryStrategy::Progressive.into()),
        initial_expiry_ms: Some(200),
        max_expiry_ms: Some(3000),
        backoff_factor: Some(1.5),
        half_open_max_probes: Some(4),
        half_open_successes: Some(5),
        probe_timeout_ms: Some(600),
        window: calls(50),
        minimum_calls: Some(11),
        failure_rate_threshold: Some(0.5),
        failure_count_threshold: Some(12),
        slow_call_duration_ms: Some(1300),
        slow_call_rate_threshold: Some(0.25),
        slow_as_failure: Some(true),
        min_reporters: Some(3),
        classes: Some(v1::ClassRules {
            rules: [
                ("timeout".to_owned(), rule(Kind::MaxAttempts(2))),
                ("404".to_owned(), rule(Kind::Ignored(true))),
            ]
            .into(),
            ..Default::default()
        }),
        half_open_failures: Some(14),
        half_open_timeout_ms: Some(15_000),
        half_open_timeout_to: Some(v1::State::Closed.into()),
        ramp_duration_ms: Some(16_000),
        ramp_min: Some(0.2),
        expiry_jitter: Some(0.3),
        honor_retry_after: Some(true),
        adaptive: Some(true),
        window_per_client: Some(true),
        background_services: Some(v1::Services {
            names: vec!["export".to_owned(), "reindex".to_owned()],
        }),
    }
}

fn calls(calls: u32) -> Option<v1::Window> {
    Some(v1::Window {
        kind: Some(v1::window::Kind::Calls(calls)),
    })
}

fn rule(kind: Kind) -> v1::ClassRule {
    v1::ClassRule { kind: Some(kind) }
}

fn item() -> v1::ReportItem {
    v1::ReportItem {
        unanswered: None,
        streams: Default::default(),
        name: named(Some("team"), "api"),
        generation: Some(3),
        summary: Some((&Summary::of(Outcome::Failure)).into()),
        outcomes: Vec::new(),
        permit_id: vec![1; 16],
        reason: Some("refused".into()),
        metadata: [("host".to_owned(), "a".to_owned())].into(),
        classes: [("timeout".to_owned(), 1)].into(),
        retry_after_ms: Some(700),
        sample: Some(v1::Sample {
            calls: 30,
            failures: 20,
            slow: 10,
        }),
        order: Default::default(),
        results: None,
        consecutive: None,
        load: None,
        facts: Vec::new(),
        client_errors: Default::default(),
        offline: None,
    }
}

fn entries(n: usize) -> BTreeMap<String, String> {
    (0..n).map(|i| (format!("key{i}"), String::new())).collect()
}

/// Returns the field that a refusal names.
fn field<T: std::fmt::Debug>(result: Result<T, Refusal>) -> String {
    match result {
        Err(Refusal::InvalidArgument { field, problem }) => {
            assert!(!problem.is_empty());
            field
        }
        other => panic!("expected an invalid argument, got {other:?}"),
    }
}

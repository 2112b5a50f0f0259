//! Invalid messages. The errors must name the invalid field.

use std::collections::BTreeMap;

use brama_core::Refusal;

use super::{calls, entries, field, full_policy, item, ms, named, never, rule};
use crate::convert::*;
use crate::v1;
use crate::v1::class_rule::Kind;

fn window_ms(ms: u64) -> Option<v1::Window> {
    Some(v1::Window {
        kind: Some(v1::window::Kind::Ms(ms)),
    })
}

fn class(name: &str, kind: Kind) -> Option<v1::ClassRules> {
    Some(v1::ClassRules {
        rules: [(name.to_owned(), rule(kind))].into(),
        ..Default::default()
    })
}

#[test]
fn invalid_removals_of_rules_are_rejected() {
    let many = (0..17).map(|n| n.to_string()).collect();
    for remove in [vec!["404".to_owned()], vec![String::new()], many] {
        for replace in [false, true] {
            let mut rules = class("404", Kind::Ignored(true)).unwrap();
            (rules.remove, rules.replace) = (remove.clone(), replace);
            let message = v1::Policy {
                classes: Some(rules),
                ..Default::default()
            };
            assert_eq!(field(policy(Some(message))), "policy.classes");
        }
    }
}

#[test]
fn invalid_names_are_rejected() {
    assert_eq!(field(circuit_name(None)), "name");
    let long = "x".repeat(256);
    for invalid in ["", long.as_str(), "a\nb", "\u{7f}", "\u{0}", "\u{85}"] {
        assert_eq!(
            field(circuit_name(named(None, invalid).as_ref())),
            "name.identifier",
            "{invalid:?}"
        );
        assert_eq!(
            field(circuit_name(named(Some(invalid), "i").as_ref())),
            "name.scope",
            "{invalid:?}"
        );
    }
    // The limit is 255 bytes, not 255 characters.
    assert!(circuit_name(named(None, &"x".repeat(255)).as_ref()).is_ok());
    assert_eq!(
        field(circuit_name(named(None, &"ä".repeat(128)).as_ref())),
        "name.identifier"
    );
}

#[test]
fn invalid_policies_are_rejected() {
    type Change = fn(&mut v1::Policy);
    let cases: [(Change, &str); 50] = [
        (|p| p.max_attempts = Some(0), "policy.max_attempts"),
        (|p| p.expiry = ms(0), "policy.expiry"),
        (|p| p.expiry = ms(30 * 24 * 3600 * 1000 + 1), "policy.expiry"),
        (|p| p.expiry = never(false), "policy.expiry"),
        (|p| p.expiry = Some(v1::Expiry { kind: None }), "policy.expiry"),
        (|p| p.expiry_strategy = Some(0), "policy.expiry_strategy"),
        (|p| p.expiry_strategy = Some(17), "policy.expiry_strategy"),
        (|p| p.initial_expiry_ms = Some(0), "policy.initial_expiry_ms"),
        (|p| p.initial_expiry_ms = Some(3001), "policy.initial_expiry_ms"),
        (|p| p.max_expiry_ms = Some(0), "policy.max_expiry_ms"),
        (|p| p.max_expiry_ms = Some(u64::MAX), "policy.max_expiry_ms"),
        (|p| p.backoff_factor = Some(0.5), "policy.backoff_factor"),
        (|p| p.backoff_factor = Some(100.5), "policy.backoff_factor"),
        (|p| p.backoff_factor = Some(f64::NAN), "policy.backoff_factor"),
        (
            |p| p.backoff_factor = Some(f64::INFINITY),
            "policy.backoff_factor",
        ),
        (|p| p.backoff_factor = Some(-2.0), "policy.backoff_factor"),
        (
            |p| p.half_open_max_probes = Some(0),
            "policy.half_open_max_probes",
        ),
        (
            |p| p.half_open_max_probes = Some(1001),
            "policy.half_open_max_probes",
        ),
        (|p| p.half_open_successes = Some(0), "policy.half_open_successes"),
        (|p| p.probe_timeout_ms = Some(0), "policy.probe_timeout_ms"),
        (|p| p.probe_timeout_ms = Some(u64::MAX), "policy.probe_timeout_ms"),
        (|p| p.window = Some(v1::Window { kind: None }), "policy.window"),
        (|p| p.window = calls(1), "policy.window"),
        (|p| p.window = calls(100_001), "policy.window"),
        (|p| p.window = window_ms(999), "policy.window"),
        (|p| p.window = window_ms(3_600_001), "policy.window"),
        (|p| p.minimum_calls = Some(0), "policy.minimum_calls"),
        (
            |p| p.failure_rate_threshold = Some(1.01),
            "policy.failure_rate_threshold",
        ),
        (
            |p| p.failure_rate_threshold = Some(-0.1),
            "policy.failure_rate_threshold",
        ),
        (
            |p| p.failure_rate_threshold = Some(f64::NAN),
            "policy.failure_rate_threshold",
        ),
        (
            |p| p.slow_call_duration_ms = Some(u64::MAX),
            "policy.slow_call_duration_ms",
        ),
        (
            |p| p.slow_call_rate_threshold = Some(0.0),
            "policy.slow_call_rate_threshold",
        ),
        (
            |p| p.slow_call_rate_threshold = Some(50.0),
            "policy.slow_call_rate_threshold",
        ),
        (|p| p.min_reporters = Some(0), "policy.min_reporters"),
        (|p| p.min_reporters = Some(17), "policy.min_reporters"),
        (|p| p.classes = class("", Kind::Ignored(true)), "policy.classes"),
        (
            |p| p.classes = class(&"c".repeat(65), Kind::Ignored(true)),
            "policy.classes",
        ),
        (
            |p| p.classes = class("a\nb", Kind::Ignored(true)),
            "policy.classes",
        ),
        (|p| p.classes = class("a", Kind::Ignored(false)), "policy.classes"),
        (|p| p.classes = class("a", Kind::MaxAttempts(0)), "policy.classes"),
        (|p| p.half_open_failures = Some(0), "policy.half_open_failures"),
        (
            |p| p.half_open_timeout_ms = Some(u64::MAX),
            "policy.half_open_timeout_ms",
        ),
        (
            |p| p.half_open_timeout_to = Some(0),
            "policy.half_open_timeout_to",
        ),
        (
            |p| p.half_open_timeout_to = Some(v1::State::HalfOpen.into()),
            "policy.half_open_timeout_to",
        ),
        (|p| p.ramp_duration_ms = Some(u64::MAX), "policy.ramp_duration_ms"),
        (|p| p.ramp_min = Some(0.0), "policy.ramp_min"),
        (|p| p.ramp_min = Some(1.5), "policy.ramp_min"),
        (|p| p.expiry_jitter = Some(1.5), "policy.expiry_jitter"),
        (|p| p.expiry_jitter = Some(f64::NAN), "policy.expiry_jitter"),
        (
            |p| {
                let ignored = |n: u32| (n.to_string(), rule(Kind::Ignored(true)));
                p.classes = Some(v1::ClassRules {
                    rules: (0..17).map(ignored).collect(),
                    ..Default::default()
                });
            },
            "policy.classes",
        ),
    ];
    for (change, expected) in cases {
        let mut message = full_policy();
        change(&mut message);
        assert_eq!(field(policy(Some(message.clone()))), expected, "{message:?}");
        let request = v1::RegisterRequest {
            name: named(None, "i"),
            policy: Some(message.clone()),
            ..Default::default()
        };
        assert_eq!(field(register(request)), expected, "{message:?}");
        let request = v1::ConfigureRequest {
            policy: Some(message),
            ..Default::default()
        };
        assert_eq!(field(configure(request)), expected);
    }
}

#[test]
fn invalid_registrations_and_configurations_are_rejected() {
    let request = |if_exists, metadata| v1::RegisterRequest {
        name: named(None, "i"),
        if_exists,
        metadata,
        ..Default::default()
    };
    assert_eq!(field(register(request(9, entries(0)))), "if_exists");
    assert_eq!(field(register(request(-1, entries(0)))), "if_exists");
    assert!(register(request(0, entries(32))).is_ok());
    let pair = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
    assert!(register(request(0, pair(&"k".repeat(64), &"v".repeat(1024)))).is_ok());
    for metadata in [
        entries(33),
        pair("", "v"),
        pair(&"k".repeat(65), "v"),
        pair("k", &"v".repeat(1025)),
    ] {
        assert_eq!(field(register(request(0, metadata))), "metadata");
    }

    let clear = |option: &str| v1::ConfigureRequest {
        clear: vec![option.to_owned()],
        ..Default::default()
    };
    for invalid in ["", "max_attempt", "MAX_ATTEMPTS", "expiry.ms"] {
        assert_eq!(field(configure(clear(invalid))), "clear", "{invalid:?}");
    }
    for (inactive, cleanup, expected) in [
        (Some(0), None, "global.inactive_threshold_ms"),
        (Some(u64::MAX), None, "global.inactive_threshold_ms"),
        (None, Some(9), "global.cleanup_interval_ms"),
        (None, Some(u64::MAX), "global.cleanup_interval_ms"),
    ] {
        let request = v1::ConfigureRequest {
            global: Some(v1::GlobalOptions {
                inactive_threshold_ms: inactive,
                cleanup_interval_ms: cleanup,
                configured_inactive_threshold_ms: None,
            }),
            ..Default::default()
        };
        assert_eq!(field(configure(request)), expected);
    }
}

#[test]
fn errors_of_reports_name_the_item() {
    type Change = fn(&mut v1::ReportItem);
    let cases: [(Change, &str); 17] = [
        (|item| item.name = None, "name"),
        (|item| item.name = named(None, ""), "name.identifier"),
        (|item| item.name = named(Some(""), "i"), "name.scope"),
        (|item| item.summary = None, "summary"),
        (|item| item.outcomes = vec![1], "outcomes"),
        (|item| (item.summary, item.outcomes) = (None, vec![0]), "outcomes"),
        (|item| (item.summary, item.outcomes) = (None, vec![5]), "outcomes"),
        (
            |item| (item.summary, item.outcomes) = (None, vec![1; 10_001]),
            "outcomes",
        ),
        (
            |item| (item.summary, item.outcomes) = (None, vec![1, 1]),
            "summary",
        ),
        (|item| item.summary = Some(v1::Summary::default()), "summary"),
        (
            |item| {
                item.summary = Some(v1::Summary {
                    failures: 1,
                    ..Default::default()
                });
            },
            "summary.leading_failures",
        ),
        (
            |item| {
                item.summary = Some(v1::Summary {
                    rejected: u64::MAX,
                    ..Default::default()
                });
            },
            "summary.rejected",
        ),
        (
            |item| {
                item.summary = Some(v1::Summary {
                    slow: u64::MAX,
                    ..Default::default()
                });
            },
            "summary.slow",
        ),
        (
            |item| item.classes = [("timeout".to_owned(), 2)].into(),
            "classes",
        ),
        (
            |item| {
                item.sample = Some(v1::Sample {
                    calls: 3,
                    failures: 2,
                    slow: 2,
                });
            },
            "sample.calls",
        ),
        (|item| item.permit_id = vec![1; 15], "permit_id"),
        (|item| item.permit_id = vec![1; 17], "permit_id"),
    ];
    for (change, expected) in cases {
        let mut invalid = item();
        change(&mut invalid);
        let request = v1::ReportRequest {
            session: None,
            items: vec![item(), item(), invalid.clone()],
        };
        assert_eq!(
            field(report(request)),
            format!("items[2].{expected}"),
            "{invalid:?}"
        );
    }
    for n in [0, 1001] {
        let request = v1::ReportRequest {
            session: None,
            items: vec![item(); n],
        };
        assert_eq!(field(report(request)), "items");
    }
    for (id, sequence, expected) in [
        (0, 1, "session.id"),
        (15, 1, "session.id"),
        (17, 1, "session.id"),
        (16, 0, "session.sequence"),
    ] {
        let request = v1::ReportRequest {
            session: Some(v1::Session {
                id: vec![1; id],
                sequence,
            }),
            items: vec![item()],
        };
        assert_eq!(field(report(request)), expected);
    }
}

/// A broken dependency can return long error pages, and its failures must count.
#[test]
fn long_texts_of_reports_are_cut() {
    for (given, kept) in [
        ("r".repeat(1024), 1024),
        ("r".repeat(100_000), 1024),
        ("\u{20ac}".repeat(400), 1023),
    ] {
        let cut = reason(Some(given.clone())).unwrap();
        assert!(given.starts_with(&*cut) && cut.len() == kept, "{}", cut.len());
    }
    assert_eq!(reason(None), None);

    let mut metadata = entries(40);
    metadata.insert(String::new(), "no key".into());
    metadata.insert("0".repeat(65), "a long key".into());
    metadata.insert("00".into(), "\u{20ac}".repeat(400));
    let item = v1::ReportItem {
        name: named(None, "i"),
        outcomes: vec![v1::Outcome::Failure.into()],
        reason: Some("r".repeat(1025)),
        metadata,
        ..Default::default()
    };
    let request = v1::ReportRequest {
        session: None,
        items: vec![item],
    };
    let Ok(brama_core::Command::Report(batch)) = report(request) else {
        panic!("refused")
    };
    let item = &batch.items[0];
    item.metadata.validate().unwrap();
    assert_eq!((item.summary.failures, item.metadata.len()), (1, 32));
    assert_eq!(item.metadata.get("00").map(str::len), Some(1023));
    assert_eq!(item.reason.as_deref().map(str::len), Some(1024));
}

#[test]
fn invalid_classes_of_reports_are_repaired() {
    assert_eq!(class_name("ti\nme\u{0}out").as_deref(), Some("timeout"));
    assert_eq!(class_name(&"c".repeat(100)), Some("c".repeat(64).into()));
    assert_eq!(
        class_name(&"\u{20ac}".repeat(40)).map(|name| name.len()),
        Some(63)
    );
    assert_eq!(class_name("\n"), None);

    let classes = |classes: &[(String, u64)]| {
        let request = v1::ReportRequest {
            session: None,
            items: vec![v1::ReportItem {
                name: named(None, "i"),
                outcomes: vec![v1::Outcome::Failure.into(); 40],
                classes: classes.iter().cloned().collect(),
                ..Default::default()
            }],
        };
        let Ok(brama_core::Command::Report(mut batch)) = report(request) else {
            panic!("refused")
        };
        batch.items.remove(0).details.unwrap().classes
    };
    let text = |text: &str, n| (text.to_owned(), n);
    let given = [
        text("a\n", 1),
        text("a\t", 2),
        text("", 3),
        text("\u{7f}", 4),
        text("b", 0),
    ];
    assert_eq!(
        classes(&given),
        [("a".into(), 3)],
        "the same name after the repair"
    );
    let many: Vec<_> = (10..40).map(|n| (n.to_string(), 1)).collect();
    let kept = classes(&many);
    assert_eq!(kept.len(), 16);
    assert_eq!(kept[15], ("25".into(), 1));
}

#[test]
fn long_texts_of_callers_are_cut() {
    let sent = caller(Some("a".repeat(300)), Some("\u{20ac}".repeat(100)));
    sent.validate().unwrap();
    let bytes = |text: Option<std::sync::Arc<str>>| text.map(|text| text.len());
    assert_eq!((bytes(sent.actor), bytes(sent.origin)), (Some(255), Some(255)));
    assert_eq!(caller(Some(String::new()), None), Default::default());
}

#[test]
fn invalid_single_outcomes_and_states_are_rejected() {
    let request = v1::SuccessRequest {
        name: named(None, "i"),
        permit_id: vec![1],
        ..Default::default()
    };
    assert_eq!(field(success(request)), "permit_id");
    for invalid in [0, 4, -1] {
        assert_eq!(field(states(&[invalid])), "states");
    }
    let nested = within("outer")(Refusal::invalid("inner", "is invalid"));
    assert_eq!(field::<()>(Err(nested)), "outer.inner");
}

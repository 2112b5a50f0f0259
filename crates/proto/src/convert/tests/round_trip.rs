//! Conversions from messages to core types and back.

use brama_core::circuit::StateName;
use brama_core::command::{Caller, Command, IfExists, PermitId};
use brama_core::policy::{
    EffectivePolicy, Expiry, ExpiryStrategy, GlobalOptions, InheritedOptions, Origin, PolicyOption, Window,
};
use brama_core::report::{Outcome, ReportDetails, Sample};
use brama_core::{CircuitName, ClusterTime, Summary};

use super::{entries, full_policy, item, named, never};
use crate::convert::*;
use crate::v1;

#[test]
fn names_survive_a_round_trip() {
    for message in [
        named(None, "api"),
        named(Some("a"), "b:c"),
        named(Some("a:b"), "c"),
        named(Some("ä"), "🦀"),
    ] {
        let name = circuit_name(message.as_ref()).unwrap();
        assert_eq!(Some(v1::CircuitName::from(&name)), message);
    }
}

#[test]
fn policies_survive_a_round_trip() {
    let with = |change: fn(&mut v1::Policy)| {
        let mut policy = full_policy();
        change(&mut policy);
        policy
    };
    for message in [
        full_policy(),
        v1::Policy::default(),
        with(|policy| policy.expiry = never(true)),
        with(|policy| policy.expiry_strategy = Some(v1::ExpiryStrategy::Fixed.into())),
        with(|policy| {
            policy.window = Some(v1::Window {
                kind: Some(v1::window::Kind::Ms(1000)),
            });
        }),
        with(|policy| policy.classes = Some(v1::ClassRules::default())),
        with(|policy| policy.half_open_timeout_to = Some(v1::State::Open.into())),
    ] {
        let policy = policy(Some(message.clone())).unwrap();
        assert_eq!(v1::Policy::from(&policy), message);
    }
    assert!(policy(None).unwrap().is_empty());
}

/// The client reads what a node writes.
#[test]
fn effective_policies_survive_a_round_trip() {
    let options = policy(Some(full_policy())).unwrap();
    let effective = EffectivePolicy {
        max_attempts: 7,
        expiry: Expiry::Never,
        expiry_strategy: ExpiryStrategy::Progressive,
        initial_expiry_ms: None,
        max_expiry_ms: Some(6),
        backoff_factor: 1.5,
        half_open_max_probes: 8,
        half_open_successes: 9,
        probe_timeout_ms: 10,
        own: options.options(),
        window: Window::Calls(50),
        minimum_calls: 11,
        failure_rate_threshold: 0.5,
        failure_count_threshold: 12,
        slow_call_duration_ms: 1300,
        slow_call_rate_threshold: 0.25,
        slow_as_failure: true,
        min_reporters: 3,
        classes: options.classes.unwrap(),
        half_open_failures: 14,
        half_open_timeout_ms: 15,
        half_open_timeout_to: StateName::Closed,
        ramp_duration_ms: 16,
        ramp_min: 0.2,
        expiry_jitter: 0.3,
        honor_retry_after: true,
        adaptive: true,
        window_per_client: true,
        background_services: ["export".into(), "reindex".into()].into(),
        profile: Some("slow".into()),
        inherited: vec![
            InheritedOptions {
                origin: Origin::Profile("base".into()),
                options: vec![PolicyOption::Expiry, PolicyOption::Window],
            },
            InheritedOptions {
                origin: Origin::Cluster,
                options: vec![PolicyOption::RampMin],
            },
            InheritedOptions {
                origin: Origin::Defaults,
                options: vec![PolicyOption::MaxAttempts],
            },
        ],
        revision: 17,
    };
    assert_eq!(
        effective.own,
        PolicyOption::ALL[..brama_core::policy::spec::OPTIONS.len()]
    );
    for policy in [effective, EffectivePolicy::default()] {
        let message = v1::EffectivePolicy::from(&policy);
        assert_eq!(effective_policy(message).unwrap(), policy);
    }
}

#[test]
fn times_survive_a_round_trip() {
    for micros in [0, 1, 999_999, 1_000_000, 1_700_000_000_123_456] {
        let time = ClusterTime::from_micros(micros);
        let message = timestamp(time);
        assert_eq!(cluster_time(&message), time);
        assert!((0..1_000_000_000).contains(&message.nanos));
    }
    assert_eq!(timestamp(ClusterTime::from_micros(1_000_002)).nanos, 2000);
    let before = prost_types::Timestamp {
        seconds: -5,
        nanos: 0,
    };
    assert_eq!(cluster_time(&before), ClusterTime::ZERO);
    timestamp(ClusterTime::from_micros(u64::MAX));
}

#[test]
fn reports_are_converted_with_all_fields() {
    let request = v1::ReportRequest {
        session: Some(v1::Session {
            id: (0..16).collect(),
            sequence: 9,
        }),
        items: vec![item()],
    };
    let Ok(Command::Report(batch)) = report(request) else {
        panic!("a report");
    };
    let stamp = batch.session.unwrap();
    assert_eq!(
        (stamp.id, stamp.sequence),
        (0x0001_0203_0405_0607_0809_0a0b_0c0d_0e0f, 9)
    );
    let [item] = batch.items.as_slice() else {
        panic!("one item");
    };
    assert_eq!(item.name, CircuitName::new(Some("team"), "api").unwrap());
    assert_eq!(item.generation, Some(3));
    assert_eq!(item.permit, Some(PermitId(u128::from_be_bytes([1; 16]))));
    assert_eq!(item.summary, Summary::of(Outcome::Failure));
    assert_eq!(item.reason.as_deref(), Some("refused"));
    assert_eq!(
        metadata_message(&item.metadata),
        [("host".to_owned(), "a".to_owned())].into()
    );
    let details = ReportDetails {
        unanswered: None,
        streams: Default::default(),
        sample: Some(Sample {
            calls: 30,
            failures: 20,
            slow: 10,
        }),
        classes: vec![("timeout".into(), 1)],
        retry_after_ms: Some(700),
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
    };
    assert_eq!(item.details.as_deref(), Some(&details));
    assert_eq!(v1::ReportItem::from(item), super::item());
}

#[test]
fn an_empty_sample_is_not_a_missing_one() {
    let sent = |sample| {
        let item = v1::ReportItem {
            classes: Default::default(),
            retry_after_ms: None,
            sample,
            ..item()
        };
        let request = v1::ReportRequest {
            session: None,
            items: vec![item],
        };
        match report(request) {
            Ok(Command::Report(mut batch)) => batch.items.remove(0).details,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(sent(None), None, "most reports have no details");
    let details = sent(Some(v1::Sample::default())).unwrap();
    assert_eq!(details.sample, Some(Sample::default()));
}

#[test]
fn listed_outcomes_are_converted_to_a_summary() {
    use v1::Outcome::{Failure, Ignored, Slow, Success};
    let outcomes = [Failure, Success, Failure, Ignored, Slow, Failure];
    let listed = v1::ReportItem {
        summary: None,
        outcomes: outcomes.map(Into::into).into(),
        permit_id: Vec::new(),
        ..item()
    };
    let request = v1::ReportRequest {
        session: None,
        items: vec![listed],
    };
    let Ok(Command::Report(batch)) = report(request) else {
        panic!("a report");
    };
    let expected = Summary {
        failures: 3,
        successes: 1,
        leading_failures: 1,
        longest_failures: 2,
        trailing_failures: 2,
        leading_successes: 0,
        ignored: 1,
        rejected: 0,
        slow: 1,
    };
    assert_eq!(batch.items[0].summary, expected);
    assert_eq!(summary_of(&(&expected).into()), expected);
}

#[test]
fn single_outcomes_are_converted_to_reports() {
    let ok = v1::SuccessRequest {
        name: named(None, "api"),
        generation: Some(2),
        permit_id: vec![7; 16],
        metadata: entries(1),
        session: None,
        slow: false,
    };
    let Ok(Command::Report(batch)) = success(ok) else {
        panic!("a report");
    };
    assert_eq!(batch.items[0].summary, Summary::of(Outcome::Success));
    assert_eq!(batch.items[0].generation, Some(2));
    assert_eq!(
        batch.items[0].permit,
        Some(PermitId(u128::from_be_bytes([7; 16])))
    );
    let bad = v1::FailureRequest {
        name: named(None, "api"),
        reason: Some("timeout".into()),
        session: Some(v1::Session {
            id: vec![0; 16],
            sequence: 1,
        }),
        class: Some("503".into()),
        retry_after_ms: Some(5),
        ..Default::default()
    };
    let Ok(Command::Report(batch)) = failure(bad) else {
        panic!("a report");
    };
    assert_eq!(batch.items[0].summary, Summary::of(Outcome::Failure));
    assert_eq!(batch.items[0].reason.as_deref(), Some("timeout"));
    assert_eq!(batch.session.map(|stamp| stamp.sequence), Some(1));
    let details = ReportDetails {
        unanswered: None,
        streams: Default::default(),
        sample: None,
        classes: vec![("503".into(), 1)],
        retry_after_ms: Some(5),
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
    };
    assert_eq!(batch.items[0].details.as_deref(), Some(&details));
}

fn alice() -> Caller {
    Caller {
        actor: Some("alice".into()),
        origin: Some("deploy".into()),
        verified: false,
    }
}

#[test]
fn registrations_and_configurations_are_converted_with_all_fields() {
    for (message, expected) in [
        (v1::IfExists::Unspecified, IfExists::Refuse),
        (v1::IfExists::Keep, IfExists::Keep),
        (v1::IfExists::Update, IfExists::Update),
    ] {
        let request = v1::RegisterRequest {
            name: named(Some("s"), "i"),
            policy: Some(full_policy()),
            metadata: entries(2),
            if_exists: message.into(),
            vocabulary: 0,
            actor: Some("alice".into()),
            origin: Some("deploy".into()),
            deployment: None,
            default_deployment: None,
        };
        let Ok(Command::Register(register)) = register(request) else {
            panic!("a registration");
        };
        assert_eq!(register.if_exists, expected);
        assert_eq!(v1::Policy::from(&register.policy), full_policy());
        assert_eq!(metadata_message(&register.metadata), entries(2));
        assert!(register.knows_added_options);
        assert_eq!(register.caller, alice());
    }
    let request = v1::ConfigureRequest {
        name: None,
        policy: Some(full_policy()),
        clear: PolicyOption::ALL.map(|option| option.name().to_owned()).to_vec(),
        global: Some(v1::GlobalOptions {
            inactive_threshold_ms: Some(5),
            cleanup_interval_ms: Some(10),
            configured_inactive_threshold_ms: None,
        }),
        actor: Some("alice".into()),
        origin: Some("deploy".into()),
        if_revision: Some(9),
        release: false,
        manual_only: false,
        reason: None,
    };
    let Ok(Command::Configure(all)) = configure(request) else {
        panic!("a configuration");
    };
    assert_eq!(all.name, None);
    let mut cleared = all.clear.clone();
    cleared.sort();
    assert_eq!(cleared, PolicyOption::ALL);
    assert_eq!(all.caller, alice());
    assert_eq!(all.if_revision, Some(9));
    let options = GlobalOptions {
        inactive_threshold_ms: Some(5),
        cleanup_interval_ms: Some(10),
        configured_inactive_threshold_ms: None,
    };
    assert_eq!(all.global, options);
    assert_eq!(v1::GlobalOptions::from(options).cleanup_interval_ms, Some(10));
}

#[test]
fn a_load_states_the_share_of_the_samples() {
    let with_share = |share| v1::ReportItem {
        load: Some(v1::Load {
            running: 3,
            success_us: 20_000,
            timeout_ms: 1000,
            share,
        }),
        ..item()
    };
    let item = report_item(with_share(0.25)).unwrap();
    assert_eq!(v1::ReportItem::from(&item), with_share(0.25));
    let shares = [0.25, 7.0, f64::INFINITY, 1e-300, 0.0, -1.0, f64::NAN];
    let calls = shares.map(|share| {
        report_item(with_share(share))
            .unwrap()
            .details
            .unwrap()
            .calls_per_pick
    });
    assert_eq!(calls, [4000, 1000, 1000, 1_000_000_000, 0, 0, 0]);
}

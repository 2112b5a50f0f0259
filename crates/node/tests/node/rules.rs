//! Openings by failure rates, slow calls and error classes, reporters, the ramp, and who sent a
//! manual command, over gRPC.

use std::collections::BTreeMap;

use crate::common::{Subscriber, TestCluster, micros, ms, name};
use brama_proto::v1;
use v1::State::{Closed, Open};
use v1::class_rule::Kind;
use v1::{EventType, RuleKind};

/// All events of a circuit so far.
async fn events(cluster: &TestCluster, name: &v1::CircuitName) -> Vec<v1::Event> {
    let newest = cluster.revision(0).await;
    let request = v1::SubscribeRequest {
        names: vec![name.clone()],
        from: Some(v1::subscribe_request::From::Oldest(true)),
        ..Default::default()
    };
    let mut subscriber = Subscriber::new(cluster.events(0), request).await.unwrap();
    let mut events = Vec::new();
    while subscriber.revision < newest {
        if let v1::subscribe_response::Message::Event(event) = subscriber.message().await.unwrap() {
            events.push(event);
        }
    }
    events
}

fn types(events: &[v1::Event]) -> Vec<EventType> {
    events.iter().map(v1::Event::r#type).collect()
}

/// Sends one item through node `i`. Returns the state after it.
async fn report(
    cluster: &TestCluster,
    i: usize,
    session: Option<u8>,
    item: v1::ReportItem,
) -> v1::ReportItemResponse {
    let request = v1::ReportRequest {
        session: session.map(|id| v1::Session {
            id: vec![id; 16],
            sequence: 1,
        }),
        items: vec![item],
    };
    let answer = cluster.circuits(i).report(request).await.unwrap().into_inner();
    answer.items[0]
}

fn item(name: &v1::CircuitName, outcomes: &[v1::Outcome]) -> v1::ReportItem {
    v1::ReportItem {
        name: Some(name.clone()),
        outcomes: outcomes.iter().map(|outcome| (*outcome).into()).collect(),
        ..Default::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_circuit_opens_at_a_failure_rate_and_its_event_has_the_figures() {
    use v1::Outcome::{Failure, Success};
    let cluster = TestCluster::three(&[]).await;
    let name = name("rate");
    let policy = v1::Policy {
        max_attempts: Some(u32::MAX),
        failure_rate_threshold: Some(0.5),
        minimum_calls: Some(10),
        window: Some(v1::Window {
            kind: Some(v1::window::Kind::Calls(100)),
        }),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    let first = [[Success; 6], [Failure; 6]].concat();
    // Failures that are reported early do not change the rates.
    let early = v1::ReportItem {
        sample: Some(v1::Sample::default()),
        ..item(&name, &first[6..])
    };
    assert_eq!(report(&cluster, 1, Some(1), early).await.state(), Closed);
    let window = cluster.status(2, &name).await.window.unwrap();
    assert_eq!(
        (window.calls, window.failures, window.reported_failures),
        (0, 0, 6)
    );
    let regular = v1::ReportItem {
        sample: Some(v1::Sample {
            calls: 12,
            failures: 6,
            slow: 0,
        }),
        ..item(&name, &first[..6])
    };
    assert_eq!(report(&cluster, 2, Some(2), regular).await.state(), Open);

    let events = events(&cluster, &name).await;
    let opened = events.last().unwrap();
    assert_eq!(
        (opened.r#type(), opened.cause()),
        (EventType::CircuitOpened, v1::Cause::Threshold)
    );
    let rule = v1::DecidingRule {
        kind: RuleKind::FailureRate.into(),
        class: None,
        figure: 0.5,
        threshold: 0.5,
        calls: 12,
    };
    assert_eq!(opened.rule, Some(rule));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_calls_and_error_classes_have_rules_of_their_own() {
    use v1::Outcome::{Failure, Slow, Success};
    let cluster = TestCluster::three(&[]).await;
    let slow = name("slow");
    let policy = v1::Policy {
        slow_call_duration_ms: Some(2_000),
        slow_call_rate_threshold: Some(0.6),
        // At the start of a window of time, rates decide nothing.
        window: Some(v1::Window {
            kind: Some(v1::window::Kind::Calls(10)),
        }),
        minimum_calls: Some(5),
        ..Default::default()
    };
    cluster.register(0, &slow, policy).await;
    let calls = [Success, Slow, Slow, Success, Slow];
    assert_eq!(report(&cluster, 1, None, item(&slow, &calls)).await.state(), Open);
    let status = cluster.status(2, &slow).await;
    assert_eq!((status.slow_calls, status.totals.unwrap().successes), (3, 2));
    let opened = events(&cluster, &slow).await.pop().unwrap();
    assert_eq!(opened.rule.unwrap().kind(), RuleKind::SlowCallRate);

    let classes = name("classes");
    let rule = |kind| v1::ClassRule { kind: Some(kind) };
    let rules = BTreeMap::from([
        ("timeout".to_owned(), rule(Kind::MaxAttempts(2))),
        ("404".to_owned(), rule(Kind::Ignored(true))),
    ]);
    let policy = v1::Policy {
        classes: Some(v1::ClassRules {
            rules,
            ..Default::default()
        }),
        ..Default::default()
    };
    cluster.register(0, &classes, policy).await;
    let failure = |class: &str| v1::ReportItem {
        classes: [(class.to_owned(), 1)].into(),
        ..item(&classes, &[Failure])
    };
    for (class, state) in [
        ("404", Closed),
        ("timeout", Closed),
        ("404", Closed),
        ("timeout", Open),
    ] {
        let answer = report(&cluster, 1, None, failure(class)).await;
        assert_eq!(answer.state(), state, "{class}");
    }
    let status = cluster.status(2, &classes).await;
    assert_eq!(status.last_classes, [("timeout".to_owned(), 1)].into());
    let events = events(&cluster, &classes).await;
    let expected = [
        EventType::Registration,
        EventType::CallsReported,
        EventType::Failure,
        EventType::CallsReported,
        EventType::Failure,
        EventType::CircuitOpened,
    ];
    assert_eq!(types(&events), expected);
    assert_eq!(events[1].count, 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_client_does_not_open_a_circuit_that_needs_two_reporters() {
    let cluster = TestCluster::three(&[]).await;
    let name = name("reporters");
    let policy = v1::Policy {
        max_attempts: Some(3),
        min_reporters: Some(2),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    let failures = |n| item(&name, &vec![v1::Outcome::Failure; n]);
    assert_eq!(report(&cluster, 1, Some(7), failures(9)).await.state(), Closed);
    assert_eq!(cluster.status(1, &name).await.reporters, 1);
    assert_eq!(report(&cluster, 2, Some(8), failures(1)).await.state(), Open);

    let events = events(&cluster, &name).await;
    let suspect = events
        .iter()
        .find(|event| event.r#type() == EventType::ReporterSuspect);
    let suspect = suspect.unwrap();
    assert_eq!(
        (suspect.reporters, suspect.suspects.as_slice()),
        (1, &[vec![7; 16]][..])
    );
    assert_eq!(suspect.rule.as_ref().unwrap().figure, 9.0);
    let opened = events.last().unwrap();
    assert_eq!((opened.r#type(), opened.reporters), (EventType::CircuitOpened, 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acquire_admits_a_share_of_the_calls_during_the_ramp() {
    let cluster = TestCluster::start().await;
    let name = name("ramp");
    let policy = v1::Policy {
        max_attempts: Some(1),
        expiry: Some(ms(10)),
        ramp_duration_ms: Some(3_600_000),
        ramp_min: Some(1e-9),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    assert!(cluster.acquire(0, &name).await.admitted, "there is no ramp yet");
    cluster.fail(0, &name).await;
    cluster.until(0, &name, v1::State::HalfOpen).await;
    let probe = cluster.acquire(0, &name).await;
    let success = v1::SuccessRequest {
        name: Some(name.clone()),
        permit_id: probe.permit_id,
        ..Default::default()
    };
    cluster.circuits(0).success(success).await.unwrap();
    let closed = cluster.status(0, &name).await;
    let ramp = micros(&closed.ramp_ends_at.unwrap()) - micros(&closed.changed_at.unwrap());
    assert_eq!((closed.state(), ramp), (Closed, 3_600_000_000));
    let mut admitted = 0;
    for _ in 0..50 {
        let answer = cluster.acquire(0, &name).await;
        assert_eq!(answer.state(), Closed);
        if answer.admitted {
            admitted += 1;
        } else {
            assert!((1..=100).contains(&answer.retry_after_ms.unwrap()) && answer.reason.is_some());
        }
    }
    // Less than 1 % of the ramp has passed.
    assert!(admitted < 25, "{admitted} of 50 calls were admitted");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jitter_lengthens_each_open_period_by_another_time() {
    let cluster = TestCluster::start().await;
    let name = name("jitter");
    let policy = v1::Policy {
        max_attempts: Some(1),
        expiry: Some(ms(1_000_000)),
        expiry_jitter: Some(0.5),
        ..Default::default()
    };
    cluster.register(0, &name, policy).await;
    let mut periods = Vec::new();
    for _ in 0..5 {
        cluster.fail(0, &name).await;
        let circuit = cluster.status(0, &name).await;
        periods.push(micros(&circuit.expires_at.unwrap()) - micros(&circuit.opened_at.unwrap()));
        let request = v1::ResetCircuitRequest {
            name: Some(name.clone()),
            ..Default::default()
        };
        cluster.circuits(0).reset_circuit(request).await.unwrap();
    }
    let allowed = 1_000_000_000..=1_500_000_000;
    assert!(
        periods.iter().all(|period| allowed.contains(period)),
        "{periods:?}"
    );
    periods.sort_unstable();
    periods.dedup();
    assert!(periods.len() > 1, "{periods:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_say_who_changed_a_circuit() {
    let cluster = TestCluster::three(&[]).await;
    let name = name("actors");
    let (actor, origin) = (Some("alice".to_owned()), Some("deploy".to_owned()));
    let (name_of, reason) = (Some(name.clone()), None);
    let mut circuits = cluster.circuits(1);
    let register = v1::RegisterRequest {
        name: name_of.clone(),
        actor: actor.clone(),
        origin: origin.clone(),
        ..Default::default()
    };
    circuits.register(register).await.unwrap();
    let configure = v1::ConfigureRequest {
        name: name_of.clone(),
        policy: Some(crate::common::fragile(ms(1_000_000))),
        actor: actor.clone(),
        origin: origin.clone(),
        ..Default::default()
    };
    circuits.configure(configure).await.unwrap();
    let open = v1::OpenCircuitRequest {
        name: name_of.clone(),
        expiry: None,
        reason: reason.clone(),
        actor: actor.clone(),
        origin: origin.clone(),
    };
    circuits.open_circuit(open).await.unwrap();
    let close = v1::CloseCircuitRequest {
        name: name_of.clone(),
        reason: reason.clone(),
        actor: actor.clone(),
        origin: origin.clone(),
    };
    circuits.close_circuit(close).await.unwrap();
    let reset = v1::ResetCircuitRequest {
        name: name_of.clone(),
        reason: reason.clone(),
        actor: actor.clone(),
        origin: origin.clone(),
    };
    circuits.reset_circuit(reset).await.unwrap();
    let unregister = v1::UnregisterRequest {
        name: name_of,
        reason,
        actor: actor.clone(),
        origin: origin.clone(),
    };
    circuits.unregister(unregister).await.unwrap();
    let events = events(&cluster, &name).await;
    let expected = [
        EventType::Registration,
        EventType::Configured,
        EventType::CircuitOpened,
        EventType::CircuitClosed,
        EventType::CircuitReset,
        EventType::ConnectionUnregistered,
    ];
    assert_eq!(types(&events), expected);
    for event in &events {
        assert_eq!((&event.actor, &event.origin), (&actor, &origin), "{event:?}");
    }
    cluster.stop().await;
}

/// Clients of 0.14.0 send the `vocabulary` 5, and other programs none.
#[tokio::test(flavor = "multi_thread")]
async fn a_registration_replaces_all_options_whatever_its_vocabulary() {
    let cluster = TestCluster::start().await;
    let policy = v1::Policy {
        max_attempts: Some(9),
        min_reporters: Some(2),
        ..Default::default()
    };
    for vocabulary in [0, 5] {
        let name = name(&format!("client-{vocabulary}"));
        cluster.register(0, &name, policy.clone()).await;
        let request = v1::RegisterRequest {
            name: Some(name.clone()),
            policy: Some(crate::common::fragile(ms(1000))),
            if_exists: v1::IfExists::Update.into(),
            vocabulary,
            ..Default::default()
        };
        let answer = cluster.circuits(0).register(request).await.unwrap().into_inner();
        let policy = answer.circuit.unwrap().policy.unwrap();
        assert_eq!(
            (policy.max_attempts, policy.min_reporters),
            (1, 1),
            "{vocabulary}"
        );
    }
    cluster.stop().await;
}

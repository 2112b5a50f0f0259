//! Invalid requests: every node returns the exact code, reason and field, and nothing changes.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use tonic::Code;

use crate::common::{ApiError, TestCluster, at_least, error_before, local, ms, name, scoped};
use brama_core::command::ClusterId;
use brama_core::event::cursor;
use brama_proto::v1;

const DAYS_30: u64 = 30 * 24 * 3600 * 1000;

/// Checks that each of the three nodes rejects the call with this error.
macro_rules! rejected {
    ($cluster:ident . $service:ident . $call:ident ( $request:expr ) => $expected:expr) => {
        for i in 0..3 {
            match $cluster.$service(i).$call($request).await {
                Err(status) => assert_eq!(
                    ApiError::from_status(&status),
                    $expected,
                    "node {}, {}: {status:?}",
                    i + 1,
                    stringify!($call($request))
                ),
                Ok(answer) => panic!(
                    "node {} accepted {}: {answer:?}",
                    i + 1,
                    stringify!($call($request))
                ),
            }
        }
    };
}

/// A cluster with one circuit, and the state of the circuit before any invalid request.
struct Fixture {
    cluster: TestCluster,
    name: v1::CircuitName,
    before: v1::Circuit,
    revision: u64,
}

impl Fixture {
    async fn new(settings: &[(&str, &str)]) -> Self {
        let cluster = TestCluster::three(settings).await;
        let name = scoped("payments", "stripe");
        let policy = v1::Policy {
            max_attempts: Some(3),
            max_expiry_ms: Some(120_000),
            ..Default::default()
        };
        cluster.register(0, &name, policy).await;
        cluster.fail(1, &name).await;
        let before = cluster.status(2, &name).await;
        let revision = cluster.revision(2).await;
        Self {
            cluster,
            name,
            before,
            revision,
        }
    }

    /// Checks that nothing has changed.
    async fn assert_unchanged(self) {
        for i in 0..3 {
            assert_eq!(
                self.cluster.status(i, &self.name).await,
                self.before,
                "node {}",
                i + 1
            );
            assert_eq!(self.cluster.revision(i).await, self.revision, "node {}", i + 1);
        }
        let states: Vec<_> = (0..3)
            .map(|i| self.cluster.node(i).replica().state_hash())
            .collect();
        let newest = states.iter().max().unwrap();
        for state in states.iter().filter(|state| state.0 == newest.0) {
            assert_eq!(
                state, newest,
                "nodes that applied the same entries have the same state"
            );
        }
        self.cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_and_metadata_are_validated_in_every_call() {
    let fixture = Fixture::new(&[]).await;
    let cluster = &fixture.cluster;
    let long = "x".repeat(256);
    let bad_names = [
        (None, "name"),
        (Some(name("")), "name.identifier"),
        (Some(name(&long)), "name.identifier"),
        (Some(name("a\nb")), "name.identifier"),
        (Some(name("a\u{85}b")), "name.identifier"),
        (Some(scoped("", "a")), "name.scope"),
        (Some(scoped(&long, "a")), "name.scope"),
        (Some(scoped("a\0", "a")), "name.scope"),
    ];
    for (name, field) in bad_names {
        rejected!(cluster.circuits.register(v1::RegisterRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.unregister(v1::UnregisterRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.status(v1::StatusRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.available(v1::AvailableRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.acquire(v1::AcquireRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.success(v1::SuccessRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.failure(v1::FailureRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.open_circuit(v1::OpenCircuitRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.close_circuit(v1::CloseCircuitRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.reset_circuit(v1::ResetCircuitRequest { name: name.clone(), ..Default::default() }) => ApiError::invalid(field));
        // An invalid item among valid ones: the error names its index.
        let mut items = vec![outcomes(&fixture.name, &[v1::Outcome::Failure]); 3];
        items[2].name = name.clone();
        rejected!(cluster.circuits.report(batch(items.clone())) => ApiError::invalid(&format!("items[2].{field}")));
        // `configure` and `get_config` accept a request without a name, which means the whole
        // cluster. `subscribe` and `watch` accept an empty list, which means all circuits.
        if let Some(name) = name {
            rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: Some(name.clone()), ..Default::default() }) => ApiError::invalid(field));
            rejected!(cluster.circuits.get_config(v1::GetConfigRequest { name: Some(name.clone()), ..Default::default() }) => ApiError::invalid(field));
            let names = || vec![fixture.name.clone(), name.clone()];
            let field = field.replace("name", "names[1]");
            rejected!(cluster.events.subscribe(v1::SubscribeRequest { names: names(), ..Default::default() }) => ApiError::invalid(&field));
            rejected!(cluster.events.watch(v1::WatchRequest { names: names(), ..Default::default() }) => ApiError::invalid(&field));
        }
    }

    let entry = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
    let bad_metadata = [
        (0..33).map(|i| (i.to_string(), String::new())).collect(),
        entry("", "no key"),
        entry(&"k".repeat(65), "a long key"),
        entry("a long value", &"v".repeat(1025)),
    ];
    for metadata in bad_metadata {
        let new = || Some(name("new"));
        rejected!(cluster.circuits.register(v1::RegisterRequest { name: new(), metadata: metadata.clone(), ..Default::default() }) => ApiError::invalid("metadata"));
    }
    fixture.assert_unchanged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_option_of_a_policy_is_validated() {
    let fixture = Fixture::new(&[]).await;
    let cluster = &fixture.cluster;
    let default = v1::Policy::default;
    let bad = [
        (
            v1::Policy {
                max_attempts: Some(0),
                ..default()
            },
            "max_attempts",
        ),
        (
            v1::Policy {
                expiry: Some(ms(0)),
                ..default()
            },
            "expiry",
        ),
        (
            v1::Policy {
                expiry: Some(ms(DAYS_30 + 1)),
                ..default()
            },
            "expiry",
        ),
        (
            v1::Policy {
                expiry: Some(ms(u64::MAX)),
                ..default()
            },
            "expiry",
        ),
        (
            v1::Policy {
                expiry: Some(v1::Expiry { kind: None }),
                ..default()
            },
            "expiry",
        ),
        (
            v1::Policy {
                expiry: Some(v1::Expiry {
                    kind: Some(v1::expiry::Kind::Never(false)),
                }),
                ..default()
            },
            "expiry",
        ),
        (
            v1::Policy {
                expiry_strategy: Some(0),
                ..default()
            },
            "expiry_strategy",
        ),
        (
            v1::Policy {
                expiry_strategy: Some(9),
                ..default()
            },
            "expiry_strategy",
        ),
        (
            v1::Policy {
                initial_expiry_ms: Some(0),
                ..default()
            },
            "initial_expiry_ms",
        ),
        (
            v1::Policy {
                max_expiry_ms: Some(0),
                ..default()
            },
            "max_expiry_ms",
        ),
        (
            v1::Policy {
                max_expiry_ms: Some(DAYS_30 + 1),
                ..default()
            },
            "max_expiry_ms",
        ),
        (
            v1::Policy {
                initial_expiry_ms: Some(2000),
                max_expiry_ms: Some(1000),
                ..default()
            },
            "initial_expiry_ms",
        ),
        (
            v1::Policy {
                backoff_factor: Some(0.5),
                ..default()
            },
            "backoff_factor",
        ),
        (
            v1::Policy {
                backoff_factor: Some(f64::NAN),
                ..default()
            },
            "backoff_factor",
        ),
        (
            v1::Policy {
                backoff_factor: Some(f64::INFINITY),
                ..default()
            },
            "backoff_factor",
        ),
        (
            v1::Policy {
                backoff_factor: Some(-1.0),
                ..default()
            },
            "backoff_factor",
        ),
        (
            v1::Policy {
                backoff_factor: Some(101.0),
                ..default()
            },
            "backoff_factor",
        ),
        (
            v1::Policy {
                half_open_max_probes: Some(0),
                ..default()
            },
            "half_open_max_probes",
        ),
        (
            v1::Policy {
                half_open_max_probes: Some(1001),
                ..default()
            },
            "half_open_max_probes",
        ),
        (
            v1::Policy {
                half_open_successes: Some(0),
                ..default()
            },
            "half_open_successes",
        ),
        (
            v1::Policy {
                half_open_successes: Some(1_000_001),
                ..default()
            },
            "half_open_successes",
        ),
        (
            v1::Policy {
                probe_timeout_ms: Some(0),
                ..default()
            },
            "probe_timeout_ms",
        ),
        (
            v1::Policy {
                probe_timeout_ms: Some(DAYS_30 + 1),
                ..default()
            },
            "probe_timeout_ms",
        ),
    ];
    for (policy, option) in bad {
        let field = format!("policy.{option}");
        let policy = || Some(policy.clone());
        for if_exists in [
            v1::IfExists::Unspecified,
            v1::IfExists::Keep,
            v1::IfExists::Update,
        ] {
            rejected!(cluster.circuits.register(v1::RegisterRequest { name: Some(name("new")), policy: policy(), if_exists: if_exists.into(), ..Default::default() }) => ApiError::invalid(&field));
        }
        rejected!(cluster.circuits.register(v1::RegisterRequest { name: Some(fixture.name.clone()), policy: policy(), if_exists: v1::IfExists::Update.into(), ..Default::default() }) => ApiError::invalid(&field));
        rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: Some(fixture.name.clone()), policy: policy(), ..Default::default() }) => ApiError::invalid(&field));
        rejected!(cluster.circuits.configure(v1::ConfigureRequest { policy: policy(), ..Default::default() }) => ApiError::invalid(&field));
    }
    // Above the maximum of the circuit's own policy.
    let policy = || {
        Some(v1::Policy {
            initial_expiry_ms: Some(120_001),
            ..default()
        })
    };
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: Some(fixture.name.clone()), policy: policy(), ..Default::default() }) => ApiError::invalid("policy.initial_expiry_ms"));

    rejected!(cluster.circuits.register(v1::RegisterRequest { name: Some(name("new")), if_exists: 9, ..Default::default() }) => ApiError::invalid("if_exists"));
    for expiry in [ms(0), ms(DAYS_30 + 1), v1::Expiry { kind: None }] {
        rejected!(cluster.circuits.open_circuit(v1::OpenCircuitRequest { name: Some(fixture.name.clone()), expiry: Some(expiry), reason: None, ..Default::default() }) => ApiError::invalid("expiry"));
    }

    let global = |inactive_threshold_ms, cleanup_interval_ms| {
        Some(v1::GlobalOptions {
            inactive_threshold_ms,
            cleanup_interval_ms,
            configured_inactive_threshold_ms: None,
        })
    };
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: Some(fixture.name.clone()), global: global(Some(1000), None), ..Default::default() }) => ApiError::invalid("global"));
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { global: global(Some(0), None), ..Default::default() }) => ApiError::invalid("global.inactive_threshold_ms"));
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { global: global(Some(366 * 24 * 3_600_000), None), ..Default::default() }) => ApiError::invalid("global.inactive_threshold_ms"));
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { global: global(None, Some(9)), ..Default::default() }) => ApiError::invalid("global.cleanup_interval_ms"));

    let clear = |option: &str| vec![option.to_owned()];
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: Some(fixture.name.clone()), clear: clear("max_attempt"), ..Default::default() }) => ApiError::invalid("clear"));
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: Some(fixture.name.clone()), clear: clear("cleanup_interval"), ..Default::default() }) => ApiError::invalid("clear"));
    let policy = || {
        Some(v1::Policy {
            max_attempts: Some(7),
            ..default()
        })
    };
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: Some(fixture.name.clone()), policy: policy(), clear: clear("max_attempts"), ..Default::default() }) => ApiError::invalid("clear"));
    fixture.assert_unchanged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_permits_and_sessions_are_validated() {
    let fixture = Fixture::new(&[]).await;
    let cluster = &fixture.cluster;
    use v1::Outcome::{Failure, Success};
    let good = || outcomes(&fixture.name, &[Failure]);
    let summed = |summary: v1::Summary| {
        let mut item = outcomes(&fixture.name, &[]);
        item.summary = Some(summary);
        item
    };
    let none = v1::Summary::default;

    rejected!(cluster.circuits.report(batch(vec![])) => ApiError::invalid("items"));
    rejected!(cluster.circuits.report(batch(vec![good(); 1001])) => ApiError::invalid("items"));
    rejected!(cluster.circuits.report(batch(vec![good(), outcomes(&fixture.name, &[])])) => ApiError::invalid("items[1].summary"));
    let both = v1::ReportItem {
        summary: Some(none()),
        ..good()
    };
    rejected!(cluster.circuits.report(batch(vec![both.clone()])) => ApiError::invalid("items[0].outcomes"));
    rejected!(cluster.circuits.report(batch(vec![outcomes(&fixture.name, &[Failure; 10_001])])) => ApiError::invalid("items[0].outcomes"));
    for number in [0, 9, -1] {
        let mut item = good();
        item.outcomes.push(number);
        rejected!(cluster.circuits.report(batch(vec![item.clone()])) => ApiError::invalid("items[0].outcomes"));
    }
    let inconsistent = [
        (
            v1::Summary {
                failures: 3,
                ..none()
            },
            "leading_failures",
        ),
        (
            v1::Summary {
                successes: 1,
                leading_successes: 2,
                ..none()
            },
            "leading_successes",
        ),
        (
            v1::Summary {
                longest_failures: 1,
                ..none()
            },
            "longest_failures",
        ),
        (
            // The summary cannot begin with both.
            v1::Summary {
                failures: 1,
                successes: 1,
                leading_failures: 1,
                leading_successes: 1,
                longest_failures: 1,
                ..none()
            },
            "leading_successes",
        ),
        (
            // The longest run is longer than the number of failures.
            v1::Summary {
                failures: 2,
                successes: 1,
                leading_successes: 1,
                longest_failures: 3,
                trailing_failures: 2,
                ..none()
            },
            "longest_failures",
        ),
        (
            v1::Summary {
                ignored: 1_000_000_001,
                ..none()
            },
            "ignored",
        ),
        (
            v1::Summary {
                rejected: u64::MAX,
                ..none()
            },
            "rejected",
        ),
    ];
    for (summary, field) in inconsistent {
        let field = format!("items[0].summary.{field}");
        rejected!(cluster.circuits.report(batch(vec![summed(summary)])) => ApiError::invalid(&field));
    }

    let mut item = good();
    item.permit_id = vec![1, 2, 3];
    rejected!(cluster.circuits.report(batch(vec![item.clone()])) => ApiError::invalid("items[0].permit_id"));
    let mut item = outcomes(&fixture.name, &[Success, Success]);
    item.permit_id = vec![7; 16];
    rejected!(cluster.circuits.report(batch(vec![item.clone()])) => ApiError::invalid("items[0].summary"));
    let name = || Some(fixture.name.clone());
    rejected!(cluster.circuits.acquire(v1::AcquireRequest { name: name(), permit_id: vec![1, 2, 3] }) => ApiError::invalid("permit_id"));
    rejected!(cluster.circuits.success(v1::SuccessRequest { name: name(), permit_id: vec![0; 17], ..Default::default() }) => ApiError::invalid("permit_id"));
    rejected!(cluster.circuits.failure(v1::FailureRequest { name: name(), permit_id: vec![0; 15], ..Default::default() }) => ApiError::invalid("permit_id"));

    let session = |id: &[u8], sequence| {
        Some(v1::Session {
            id: id.to_vec(),
            sequence,
        })
    };
    let bad_sessions = [
        (session(&[1, 2, 3], 1), ApiError::invalid("session.id")),
        (session(&[], 1), ApiError::invalid("session.id")),
        (session(&[5; 16], 0), ApiError::invalid("session.sequence")),
        // The earlier batches of this session are unknown, so the batch could be counted twice.
        (
            session(&[5; 16], 2),
            ApiError::new(Code::FailedPrecondition, "SESSION_EXPIRED", None),
        ),
    ];
    for (session, expected) in bad_sessions {
        let session = || session.clone();
        rejected!(cluster.circuits.report(v1::ReportRequest { session: session(), items: vec![good()] }) => expected);
        rejected!(cluster.circuits.success(v1::SuccessRequest { name: name(), session: session(), ..Default::default() }) => expected);
        rejected!(cluster.circuits.failure(v1::FailureRequest { name: name(), session: session(), ..Default::default() }) => expected);
    }
    fixture.assert_unchanged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_names_existing_names_and_consistency_levels() {
    let fixture = Fixture::new(&[]).await;
    let cluster = &fixture.cluster;
    let name = || Some(name("unregistered"));
    let unknown = ApiError::new(Code::NotFound, "CIRCUIT_NOT_FOUND", None);
    rejected!(cluster.circuits.configure(v1::ConfigureRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.get_config(v1::GetConfigRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.status(v1::StatusRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.available(v1::AvailableRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.acquire(v1::AcquireRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.success(v1::SuccessRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.failure(v1::FailureRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.open_circuit(v1::OpenCircuitRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.close_circuit(v1::CloseCircuitRequest { name: name(), ..Default::default() }) => unknown);
    rejected!(cluster.circuits.reset_circuit(v1::ResetCircuitRequest { name: name(), ..Default::default() }) => unknown);
    for i in 0..3 {
        // A name is a pair of scope and identifier. None of these is the registered circuit.
        for name in [
            crate::common::name("stripe"),
            crate::common::name("payments:stripe"),
            scoped("payments:stripe", "stripe"),
        ] {
            let request = v1::StatusRequest {
                name: Some(name),
                consistency: None,
            };
            let status = cluster.circuits(i).status(request).await.unwrap_err();
            assert_eq!(ApiError::from_status(&status), unknown);
        }
        // These two methods do not return an error.
        let request = v1::UnregisterRequest {
            name: name(),
            reason: None,
            ..Default::default()
        };
        let answer = cluster
            .circuits(i)
            .unregister(request)
            .await
            .unwrap()
            .into_inner();
        assert!(!answer.existed);
        let request = batch(vec![outcomes(
            &crate::common::name("unregistered"),
            &[v1::Outcome::Failure],
        )]);
        let answer = cluster.circuits(i).report(request).await.unwrap().into_inner();
        assert_eq!(answer.items[0].result(), v1::ItemResult::NotFound);

        // A second registration returns an error with the existing circuit.
        let request = v1::RegisterRequest {
            name: Some(fixture.name.clone()),
            ..Default::default()
        };
        let status = cluster.circuits(i).register(request).await.unwrap_err();
        assert_eq!(
            ApiError::from_status(&status),
            ApiError::new(Code::AlreadyExists, "ALREADY_REGISTERED", None)
        );
        let details = tonic_types::pb::Status::decode(status.details()).unwrap().details;
        let circuit = details
            .iter()
            .find(|detail| detail.type_url == "type.googleapis.com/brama.v1.Circuit")
            .map(|detail| v1::Circuit::decode(&*detail.value).unwrap());
        assert_eq!(circuit.as_ref(), Some(&fixture.before), "node {}", i + 1);
    }

    use v1::consistency::Level;
    for (level, field) in [
        (Level::Local(false), "consistency.local"),
        (Level::Linearizable(false), "consistency.linearizable"),
    ] {
        let consistency = || Some(v1::Consistency { level: Some(level) });
        let name = || Some(fixture.name.clone());
        rejected!(cluster.circuits.status(v1::StatusRequest { name: name(), consistency: consistency() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.available(v1::AvailableRequest { name: name(), consistency: consistency() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.list(v1::ListRequest { consistency: consistency(), ..Default::default() }) => ApiError::invalid(field));
        rejected!(cluster.circuits.get_config(v1::GetConfigRequest { name: name(), consistency: consistency() }) => ApiError::invalid(field));
    }
    rejected!(cluster.circuits.list(v1::ListRequest { page_size: 1001, ..Default::default() }) => ApiError::invalid("page_size"));
    rejected!(cluster.circuits.list(v1::ListRequest { states: vec![0], ..Default::default() }) => ApiError::invalid("states"));
    rejected!(cluster.circuits.list(v1::ListRequest { states: vec![1, 9], ..Default::default() }) => ApiError::invalid("states"));
    for token in ["garbage!", "AAAA", "Ęę", "eyJhIjoxfQ"] {
        rejected!(cluster.circuits.list(v1::ListRequest { page_token: token.to_owned(), ..Default::default() }) => ApiError::invalid("page_token"));
    }
    // No node has reached this revision. The error comes before the client's deadline.
    let request = v1::StatusRequest {
        name: Some(fixture.name.clone()),
        consistency: Some(at_least(fixture.revision + 1000)),
    };
    let mut client = cluster.patient_circuits(1).await;
    let status = error_before(Duration::from_millis(500), request, async |request| {
        client.status(request).await
    })
    .await;
    assert_eq!(
        ApiError::from_status(&status),
        ApiError::new(Code::Unavailable, "NOT_CAUGHT_UP", None)
    );
    // A valid request still succeeds.
    cluster.revision(1).await;
    let request = v1::StatusRequest {
        name: Some(fixture.name.clone()),
        consistency: Some(local()),
    };
    assert_eq!(
        cluster
            .circuits(1)
            .status(request)
            .await
            .unwrap()
            .into_inner()
            .circuit,
        Some(fixture.before.clone())
    );
    fixture.assert_unchanged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_are_validated_before_they_begin() {
    let fixture = Fixture::new(&[]).await;
    let cluster = &fixture.cluster;
    use v1::subscribe_request::From;
    let default = v1::SubscribeRequest::default;
    rejected!(cluster.events.subscribe(v1::SubscribeRequest { from: Some(From::Oldest(false)), ..default() }) => ApiError::invalid("oldest"));

    let foreign = cursor::encode(ClusterId(1), 0);
    let mut broken = cursor::encode(fixture.cluster.node(0).replica().cluster_id().unwrap(), 1);
    broken.replace_range(40..41, if &broken[40..41] == "0" { "1" } else { "0" });
    for text in [
        "",
        "1",
        "c1",
        &"c1".repeat(33),
        &format!("c1{}", "é".repeat(32)),
        &broken,
    ] {
        let from = || Some(From::After(text.to_owned()));
        rejected!(cluster.events.subscribe(v1::SubscribeRequest { from: from(), ..default() }) => ApiError::invalid("after"));
    }
    let from = || Some(From::After(foreign.clone()));
    rejected!(cluster.events.subscribe(v1::SubscribeRequest { from: from(), ..default() }) => ApiError::new(Code::InvalidArgument, "CURSOR_FOREIGN", Some("after")));

    for event in ["", "opened", "CIRCUIT_OPENED", "circuit_opened "] {
        let events = || vec!["circuit_closed".to_owned(), event.to_owned()];
        rejected!(cluster.events.subscribe(v1::SubscribeRequest { events: events(), ..default() }) => ApiError::invalid("events"));
    }
    let long_list = (0..400).map(|i| i.to_string()).collect::<Vec<_>>().join(",");
    let filters = [
        "event.type ==".to_owned(),
        "event.type = 'a'".to_owned(),
        "event".to_owned(),
        "'text'".to_owned(),
        "1 + 1".to_owned(),
        "evnt.type == 'a'".to_owned(),
        "event.typ == 'a'".to_owned(),
        "frobnicate(event.type)".to_owned(),
        "event.failure_count == 'five'".to_owned() + &" && true".repeat(200),
        // Too expensive: nested macros, a long list, a long pattern.
        "[1,2,3].all(x, [1,2,3].all(y, [1,2,3].all(z, x + y + z > 0)))".to_owned(),
        format!("[{long_list}].all(x, x * x * x * x > x + x + x + x)"),
        format!("event.identifier.matches('{}')", "(a*)*".repeat(50)),
        "(".repeat(1000) + "true" + &")".repeat(1000),
        "!".repeat(1000) + "true",
        format!("event.identifier == '{}'", "a".repeat(2000)),
    ];
    for filter in &filters {
        rejected!(cluster.events.subscribe(v1::SubscribeRequest { filter: filter.clone(), ..default() }) => ApiError::invalid("filter"));
    }
    // Rejected subscriptions hold no subscriber slot.
    for i in 0..3 {
        let status = cluster
            .cluster(i)
            .status(v1::ClusterStatusRequest {})
            .await
            .unwrap();
        assert_eq!(status.into_inner().subscribers, 0, "node {}", i + 1);
    }
    fixture.assert_unchanged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_are_enforced_with_a_reason() {
    let fixture = Fixture::new(&[("limits.max_circuits", "2")]).await;
    let cluster = &fixture.cluster;
    let exhausted = |reason| ApiError::new(Code::ResourceExhausted, reason, None);

    // A request of 2 MiB is rejected before any field is validated.
    let mib2 = "x".repeat(2 << 20);
    let large = exhausted("REQUEST_TOO_LARGE");
    rejected!(cluster.circuits.status(v1::StatusRequest { name: Some(name(&mib2)), ..Default::default() }) => large);
    rejected!(cluster.circuits.failure(v1::FailureRequest { name: Some(fixture.name.clone()), reason: Some(mib2.clone()), ..Default::default() }) => large);
    rejected!(cluster.circuits.list(v1::ListRequest { page_token: mib2.clone(), ..Default::default() }) => large);
    rejected!(cluster.events.subscribe(v1::SubscribeRequest { filter: mib2.clone(), ..Default::default() }) => large);
    rejected!(cluster.cluster.add_learner(v1::AddLearnerRequest { node_id: 9, peer_address: mib2.clone(), ..Default::default() }) => large);
    let mut item = outcomes(&fixture.name, &[v1::Outcome::Failure]);
    item.reason = Some("r".repeat(1024));
    let items = || vec![item.clone(); 1000];
    assert!(
        batch(items()).encoded_len() > 1 << 20,
        "each item is valid, but the request is too large"
    );
    rejected!(cluster.circuits.report(batch(items())) => large);
    // tonic rejects larger requests without decoding them. They get the same reason.
    let mib20 = "x".repeat(20 << 20);
    rejected!(cluster.events.subscribe(v1::SubscribeRequest { filter: mib20.clone(), ..Default::default() }) => large);
    rejected!(cluster.events.watch(v1::WatchRequest { names: vec![name(&mib20)], ..Default::default() }) => large);
    rejected!(cluster.cluster.add_learner(v1::AddLearnerRequest { node_id: 9, peer_address: mib20.clone(), ..Default::default() }) => large);
    for i in 0..3 {
        let mut item = outcomes(&fixture.name, &[v1::Outcome::Failure]);
        item.reason = Some(mib20.clone());
        let requests = futures::stream::iter([batch(vec![item])]);
        let mut answers = cluster
            .circuits(i)
            .report_stream(requests)
            .await
            .unwrap()
            .into_inner();
        let status = crate::common::next(&mut answers).await.unwrap_err();
        assert_eq!(ApiError::from_status(&status), large);
    }
    for i in 0..3 {
        let request = v1::StatusRequest {
            name: Some(name(&"x".repeat(20 << 20))),
            ..Default::default()
        };
        let status = cluster.circuits(i).status(request).await.unwrap_err();
        assert!(
            matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted),
            "{status:?}"
        );
    }

    // One more circuit is within the limit. It changes the revision, so the comparison needs a new
    // one.
    cluster.register(1, &name("second"), v1::Policy::default()).await;
    let fixture = Fixture {
        revision: fixture.cluster.revision(0).await,
        ..fixture
    };
    let cluster = &fixture.cluster;
    rejected!(cluster.circuits.register(v1::RegisterRequest { name: Some(name("third")), ..Default::default() }) => exhausted("TOO_MANY_CIRCUITS"));
    fixture.assert_unchanged().await;
}

/// gRPC clients in Python, Go and Java accept messages of 4 MiB by default, as this one does.
#[tokio::test(flavor = "multi_thread")]
async fn a_page_fits_into_the_default_message_size_of_clients() {
    let cluster = TestCluster::start().await;
    let value = "v".repeat(1024);
    let metadata: BTreeMap<_, _> = (0..32).map(|i| (format!("{i:064}"), value.clone())).collect();
    for i in 0..150 {
        let request = v1::RegisterRequest {
            name: Some(name(&format!("{i:03}"))),
            metadata: metadata.clone(),
            ..Default::default()
        };
        cluster.circuits(0).register(request).await.unwrap();
    }
    let mut listed = Vec::new();
    let mut request = v1::ListRequest {
        page_size: 1000,
        ..Default::default()
    };
    let usual = 4 << 20;
    loop {
        let mut client = cluster.circuits(0).max_decoding_message_size(usual);
        let page = client.list(request.clone()).await.unwrap().into_inner();
        assert!(page.circuits.len() > 50, "{} circuits", page.circuits.len());
        listed.extend(page.circuits.into_iter().map(|circuit| circuit.name.unwrap()));
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let all: Vec<_> = (0..150).map(|i| name(&format!("{i:03}"))).collect();
    assert_eq!(listed, all);
    cluster.stop().await;
}

fn outcomes(name: &v1::CircuitName, outcomes: &[v1::Outcome]) -> v1::ReportItem {
    v1::ReportItem {
        name: Some(name.clone()),
        outcomes: outcomes.iter().map(|outcome| (*outcome).into()).collect(),
        ..Default::default()
    }
}

fn batch(items: Vec<v1::ReportItem>) -> v1::ReportRequest {
    v1::ReportRequest { session: None, items }
}

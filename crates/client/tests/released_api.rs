//! A program that uses every public item of the last release. It compiles and passes with every
//! later build.
//!
//! So nothing here is changed to fit a newer client. A release adds a file for its new items.
//!
//! Types are written out where a program could name them. Enums are matched without `_` unless they
//! are `#[non_exhaustive]`: one more variant would break the programs that did so.

#![allow(deprecated, reason = "what is deprecated still works")]
#![allow(clippy::needless_update, reason = "a later release may have more fields")]
#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "released_api/conditions.rs"]
mod conditions;
#[path = "released_api/deployments.rs"]
mod deployments;
#[path = "released_api/incidents.rs"]
mod incidents;
#[path = "released_api/limits.rs"]
mod limits;
#[path = "released_api/meanings.rs"]
mod meanings;
#[path = "released_api/readiness.rs"]
mod readiness;
#[path = "released_api/rules.rs"]
mod rules;

use std::collections::{BTreeSet, HashSet};
use std::convert::Infallible;
use std::error::Error as StdError;
use std::fmt::{Debug, Display};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use brama_client::testing::FakeCluster;
use brama_client::{
    Admission, Availability, BatchReply, CallError, Cause, Circuit, CircuitLayer, CircuitName, CircuitStatus,
    Classified, Classify, Client, ClientBuilder, ClientEvent, ClusterTime, Config, Configure, Consistency,
    Cursor, Decision, EffectivePolicy, Error, ErrorIsFailure, Event, EventKind, Events, Expiry,
    ExpiryStrategy, From as Begin, GlobalOptions, GrpcStatus, Guarded, GuardedFuture, Health, HealthEvent,
    HttpStatus, IfExists, Installed, Item, ItemReply, List, Metadata, Mode, Name, NotMade, OnUnreachable,
    Outcome, OwnedPermit, Page, Permit, PermitId, Policy, PolicyOption, Register, Registered, Rejection,
    ReportError, ReportStats, Reporter, StateName, Subscription, Summary, Totals, TryAcquire, Watch,
    WatchItem, blocking, circuit_breaker, install, installed,
};
use futures::{Stream, StreamExt};
use tower::{Layer, ServiceExt};

async fn works() -> Result<u32, String> {
    Ok(7)
}

async fn fails() -> Result<u32, String> {
    Err("boom".to_owned())
}

fn policy() -> Policy {
    Policy {
        max_attempts: Some(2),
        expiry: Some(Expiry::Ms(60_000)),
        ..Policy::default()
    }
}

async fn start() -> (FakeCluster, Client, Circuit) {
    let cluster: FakeCluster = FakeCluster::start().await.unwrap();
    let client: Client = cluster.client().unwrap();
    let circuit: Circuit = client.circuit("payment_api");
    let registered: Registered = circuit.register(policy()).await.unwrap();
    assert!(registered.created);
    (cluster, client, circuit)
}

#[tokio::test]
async fn a_client_is_made_with_every_setting() {
    let cluster = FakeCluster::start().await.unwrap();
    let url = format!("http://{}", cluster.address());
    let builder: ClientBuilder = Client::builder()
        .endpoints([cluster.address()])
        .endpoints(vec![url.as_str()])
        .timeout(Duration::from_secs(10))
        .begin_with_first()
        .acquire_timeout(Duration::from_secs(2))
        .report_interval(Duration::from_millis(100))
        .on_unreachable(OnUnreachable::LocalBreaker)
        .unreachable_after(Duration::from_secs(5));
    let client: Client = builder.clone().connect().await.unwrap();
    assert!(client.close().await);
    let client: Client = builder.connect_lazy().unwrap();
    let hurried: Client = client.with_timeout(Duration::from_secs(5));
    let name: CircuitName = CircuitName::new(Some("billing"), "payment_api").unwrap();
    for circuit in [
        hurried.scoped("billing", "payment_api"),
        hurried.named(name.clone()),
        hurried
            .circuit(Name::new("payment_api"))
            .scope("billing".to_owned()),
    ] {
        let named: &CircuitName = circuit.name();
        assert_eq!(*named, name);
    }
    let settings = Client::builder().on_unreachable(OnUnreachable::Allow);
    let client: Client = cluster.client_with(settings).unwrap();
    client.flush().await.unwrap();
    let error: Error = Client::builder().connect_lazy().unwrap_err();
    assert!(matches!(error, Error::InvalidEndpoint { .. }), "{error}");
}

#[tokio::test]
async fn calls_are_guarded_in_every_way() {
    let (cluster, client, circuit) = start().await;
    let answer: Result<u32, CallError<String>> = circuit.call(works()).await;
    assert_eq!(answer.unwrap(), 7);
    let classify = |result: &Result<u32, String>| -> Classified {
        match result {
            Ok(_) => Classified::Success,
            Err(_) => Classified::Ignore,
        }
    };
    let answer: Result<u32, CallError<String>> = circuit.call_with(fails(), classify).await;
    assert!(matches!(answer, Err(CallError::Inner(error)) if error == "boom"));

    let asked: TryAcquire<'_> = circuit.try_acquire();
    let permit: Permit<'_> = asked.await.unwrap();
    assert_eq!((permit.is_probe(), permit.generation()), (false, 1));
    permit.success();
    let permit: OwnedPermit = circuit.try_acquire().await.unwrap().into_owned();
    assert_eq!((permit.is_probe(), permit.generation()), (false, 1));
    assert_eq!(permit.circuit(), circuit.name());
    permit.success();
    circuit.try_acquire_owned().await.unwrap().ignore();
    client
        .try_acquire_named("payment_api")
        .await
        .unwrap()
        .complete(Classified::Success);
    circuit.try_acquire().await.unwrap().complete(Classified::Ignore);
    circuit.try_acquire().await.unwrap().ignore();
    let missing: Result<OwnedPermit, NotMade> = client.try_acquire_scoped("billing", "payment_api").await;
    missing.unwrap().ignore();

    match circuit.decide() {
        Decision::Pass(permit) => permit.failure("first"),
        Decision::Reject(rejection) => panic!("{rejection:?}"),
        Decision::Ask => panic!("it is known to be closed"),
    }
    circuit
        .try_acquire_owned()
        .await
        .unwrap()
        .failure(String::from("second"));
    cluster.settle().await;
    let state: Option<StateName> = circuit.known_state();
    assert_eq!(state, Some(StateName::Open));
    let Decision::Reject(rejection) = circuit.decide() else {
        panic!("it is open")
    };
    let Rejection {
        state,
        reason,
        retry_after,
        opened_at,
        generation,
        ..
    } = rejection.clone();
    let reason: Option<Arc<str>> = reason;
    let retry_after: Option<Duration> = retry_after;
    let opened_at: Option<ClusterTime> = opened_at;
    assert_eq!(
        (state, reason.as_deref(), generation),
        (StateName::Open, Some("second"), 2)
    );
    assert!(retry_after.unwrap() <= Duration::from_secs(60) && opened_at.is_some());
    let error: CallError<String> = rejection.into();
    assert!(error.is_rejected());

    let not_made: NotMade = circuit.try_acquire().await.unwrap_err();
    let widened: CallError<String> = not_made.widen();
    match widened {
        CallError::Rejected {
            state,
            reason,
            retry_after,
            opened_at,
            generation,
            ..
        } => {
            let _: (Option<Arc<str>>, Option<Duration>, Option<ClusterTime>) =
                (reason, retry_after, opened_at);
            assert_eq!((state, generation), (StateName::Open, 2));
        }
        CallError::Inner(error) => panic!("{error}"),
        CallError::Cluster(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn circuits_are_asked_and_switched() {
    let (_cluster, client, circuit) = start().await;
    let register = Register {
        policy: policy(),
        metadata: Metadata::from([("team", "pay")]),
        if_exists: IfExists::Update,
    };
    let Registered {
        circuit: status,
        created,
        ..
    } = circuit.register_with(register).await.unwrap();
    let status: CircuitStatus = status;
    assert_eq!((created, status.metadata.get("team")), (false, Some("pay")));
    let again = Register {
        if_exists: IfExists::Refuse,
        ..Register::from(policy())
    };
    let refused: Error = circuit.register_with(again).await.unwrap_err();
    assert!(matches!(refused, Error::AlreadyRegistered { .. }), "{refused}");
    assert!(
        circuit
            .register_with(policy())
            .await
            .is_ok_and(|registered| !registered.created)
    );

    let reply: ItemReply = circuit.success().await.unwrap();
    let ItemReply::Counted {
        late,
        state,
        generation,
        failure_count,
    } = reply
    else {
        panic!("{reply:?}")
    };
    assert_eq!(
        (late, state, generation, failure_count),
        (false, StateName::Closed, 1, 0)
    );
    let _: ItemReply = circuit.failure("boom").await.unwrap();
    let item = Item::of(circuit.name().clone(), Outcome::Success);
    let _: ItemReply = circuit.report(item).await.unwrap();

    let status: CircuitStatus = circuit.status().await.unwrap();
    reads_every_field(&status);
    let _: CircuitStatus = circuit.status_at(Consistency::Linearizable).await.unwrap();
    let available: Availability = circuit.available().await.unwrap();
    let _: (bool, StateName, u64) = (available.available, available.state, available.generation);
    let _: (Option<u64>, Option<Arc<str>>) = (available.retry_after_ms, available.reason);
    let _: Option<ClusterTime> = available.opened_at;
    let _: Availability = circuit.available_at(Consistency::Local).await.unwrap();
    let admission: Admission = circuit.acquire().await.unwrap();
    let _: (bool, StateName, u64) = (admission.admitted, admission.state, admission.generation);
    let _: (Option<(PermitId, ClusterTime)>, Option<u64>) = (admission.permit, admission.retry_after_ms);
    let _: (Option<Arc<str>>, Option<ClusterTime>) = (admission.reason.clone(), admission.opened_at);
    let _: Rejection = Rejection::from(admission);

    let options = Configure {
        set: Policy {
            half_open_successes: Some(2),
            ..Policy::default()
        },
        clear: vec![PolicyOption::Expiry],
    };
    let (holds, changed): (EffectivePolicy, bool) = circuit.configure(options).await.unwrap();
    assert_eq!((holds.half_open_successes, changed), (2, true));
    let Config {
        own, policy, global, ..
    } = circuit.config().await.unwrap();
    let _: (Policy, EffectivePolicy, GlobalOptions) = (own, policy, global);
    let global = GlobalOptions {
        inactive_threshold_ms: Some(3_600_000),
        ..GlobalOptions::default()
    };
    let changed: (EffectivePolicy, bool) = client.configure(Configure::default(), global).await.unwrap();
    assert!(changed.1);
    let config: Config = client.config().await.unwrap();
    assert_eq!(config.global.inactive_threshold(), 3_600_000);

    let opened: CircuitStatus = circuit.open(Some(Expiry::Never), Some("by hand")).await.unwrap();
    assert_eq!((opened.state, opened.expires_at), (StateName::Open, None));
    let closed: CircuitStatus = circuit.close(None).await.unwrap();
    assert_eq!(closed.state, StateName::Closed);
    let reset: CircuitStatus = circuit.reset(Some("by hand")).await.unwrap();
    assert_eq!(reset.failure_count, 0);

    let wanted = List {
        states: vec![StateName::Closed],
        identifier_prefix: "pay".to_owned(),
        page_size: 10,
        consistency: Consistency::AtLeast(1),
        ..List::default()
    };
    let Page { circuits, next, .. } = client.list(wanted).await.unwrap();
    let (circuits, next): (Vec<CircuitStatus>, Option<String>) = (circuits, next);
    assert_eq!((circuits.len(), next), (1, None));
    let List { scope, page, .. } = List::default();
    let _: (Option<String>, Option<String>) = (scope, page);

    let existed: bool = circuit.unregister(Some("no longer used")).await.unwrap();
    assert!(existed);
    assert!(matches!(circuit.status().await, Err(Error::NotFound { .. })));
}

fn reads_every_field(status: &CircuitStatus) {
    let _: (&CircuitName, StateName, u64, u32) = (
        &status.name,
        status.state,
        status.generation,
        status.failure_count,
    );
    let _: [Option<ClusterTime>; 4] = [
        status.opened_at,
        status.expires_at,
        status.last_success_at,
        status.last_failure_at,
    ];
    let _: (u32, Option<&str>, u64) = (
        status.openings_in_a_row,
        status.last_reason.as_deref(),
        status.revision,
    );
    let _: [ClusterTime; 2] = [status.registered_at, status.changed_at];
    let _: (u32, u32) = (status.probes_in_flight, status.probe_successes);
    assert_eq!(status.metadata.iter().collect::<Vec<_>>(), [("team", "pay")]);
    let totals: Totals = status.totals;
    assert_eq!(
        totals,
        Totals {
            successes: 2,
            failures: 1,
            ignored: 0,
            rejected: 0,
        }
    );
    let policy: &EffectivePolicy = &status.policy;
    let _: (u32, Expiry, ExpiryStrategy) = (policy.max_attempts, policy.expiry, policy.expiry_strategy);
    let _: (Option<u64>, Option<u64>, f64) = (
        policy.initial_expiry_ms,
        policy.max_expiry_ms,
        policy.backoff_factor,
    );
    let _: (u32, u32, u64) = (
        policy.half_open_max_probes,
        policy.half_open_successes,
        policy.probe_timeout_ms,
    );
    let own: &Vec<PolicyOption> = &policy.own;
    assert_eq!(*own, [PolicyOption::MaxAttempts, PolicyOption::Expiry]);
}

#[tokio::test]
async fn sessions_report_items_exactly_once() {
    let (_cluster, client, circuit) = start().await;
    let mut session: Reporter = client.session();
    let outcomes = [Outcome::Success, Outcome::Ignored, Outcome::Failure];
    let items = vec![
        Item::new(circuit.name().clone(), Summary::of_all(outcomes))
            .at(1)
            .because("boom")
            .with_metadata("host", "a7"),
        Item::of(circuit.name().clone(), Outcome::Success).with_permit(PermitId(7)),
        Item::of(CircuitName::new(None, "nobody").unwrap(), Outcome::Success),
    ];
    let reply: Result<BatchReply, ReportError> = session.report(items).await;
    let BatchReply { revision, items } = reply.unwrap();
    assert!(revision > 0 && items.len() == 3);
    assert_eq!(items[2], ItemReply::NotFound);
    assert!(!session.has_pending());
    let nothing: Result<Option<BatchReply>, ReportError> = session.flush().await;
    assert_eq!(nothing.unwrap(), None);

    let unnamed = CircuitName {
        scope: None,
        identifier: Name::default(),
    };
    let refused: ReportError = session
        .report(vec![Item::of(unnamed, Outcome::Success)])
        .await
        .unwrap_err();
    assert_eq!(kind_of_report_error(&refused), "refused");

    client.flush().await.unwrap();
    let stats: ReportStats = client.report_stats();
    let _: [u64; 3] = [stats.waiting, stats.acknowledged, stats.dropped];
    let _: [u64; 4] = [stats.unknown, stats.refused, stats.not_found, stats.batches];
}

fn kind_of_report_error(error: &ReportError) -> &'static str {
    match error {
        ReportError::Pending(error) => {
            let _: &Error = error;
            "pending"
        }
        ReportError::Refused(error) => {
            let _: &Error = error;
            "refused"
        }
        ReportError::OutcomeUnknown(error) => {
            let _: &Error = error;
            "unknown"
        }
        ReportError::NotTaken { items, earlier } => {
            let _: (&Vec<Item>, &ReportError) = (items, earlier);
            "not taken"
        }
        _ => "later",
    }
}

#[tokio::test]
async fn events_are_subscribed_to_and_watched() {
    let (_cluster, client, circuit) = start().await;
    let wanted: Subscription = Subscription::new()
        .circuit(circuit.name().clone())
        .scope("")
        .event("registration")
        .event(EventKind::CircuitOpened.name())
        .filter_with(|event: &Event| event.generation > 0)
        .from(Begin::Oldest)
        .with_progress();
    let mut events: Events = client.subscribe(wanted).await.unwrap();
    let mut seen = Vec::new();
    while seen.len() < 2 {
        let message: ClientEvent = events.next().await.unwrap().unwrap();
        let _: &Cursor = message.cursor();
        match message {
            ClientEvent::Event { event, cursor } => {
                let event: Box<Event> = event;
                reads_every_field_of(&event);
                seen.push((event.kind, cursor));
                circuit.open(None, None).await.unwrap();
            }
            ClientEvent::Progress {
                revision,
                has_quorum,
                time,
                cursor,
            } => {
                let _: (u64, ClusterTime, Cursor) = (revision, time, cursor);
                assert!(has_quorum);
            }
            _ => {}
        }
    }
    assert_eq!(
        (seen[0].0, seen[1].0),
        (EventKind::Registration, EventKind::CircuitOpened)
    );
    let kept: String = seen[0].1.as_str().to_owned();
    assert_eq!(seen[0].1.to_string(), kept);
    let after = Subscription::default().from(Begin::After(Cursor::from(kept)));
    let next = client
        .subscribe(after)
        .await
        .unwrap()
        .next()
        .await
        .unwrap()
        .unwrap();
    assert!(matches!(next, ClientEvent::Event { event, .. } if event.revision == 2));
    // The fake cluster has no filters.
    let filtered = Subscription::new()
        .filter("event.failure_count > 2")
        .from(Begin::Now);
    assert!(client.subscribe(filtered).await.is_err());

    let mut watch: Watch = client.watch([circuit.name().clone()]).await.unwrap();
    let first: WatchItem = watch.next().await.unwrap().unwrap();
    let WatchItem::Snapshot { circuits, revision } = first else {
        panic!("{first:?}")
    };
    let _: (Vec<CircuitStatus>, u64) = (circuits, revision);
    circuit.reset(None).await.unwrap();
    let second: WatchItem = watch.next().await.unwrap().unwrap();
    let WatchItem::Event(event) = second else {
        panic!("{second:?}")
    };
    let _: Box<Event> = event;
}

fn reads_every_field_of(event: &Event) {
    let _: (u64, ClusterTime, &Option<CircuitName>) = (event.revision, event.time, &event.name);
    let _: (EventKind, Option<StateName>, Option<StateName>) =
        (event.kind, event.previous_state, event.new_state);
    let _: (u32, Cause, &Option<Arc<str>>) = (event.failure_count, event.cause, &event.reason);
    let _: (Option<&str>, u64, u64) = (event.metadata.get("team"), event.generation, event.count);
    let _: (Option<ClusterTime>, Option<PermitId>, u32) =
        (event.expires_at, event.permit, event.openings_in_a_row);
    let _: (bool, u64) = (event.changes_state(), event.cost_bytes());
}

#[tokio::test]
async fn tower_services_are_guarded() {
    let (_cluster, client, circuit) = start().await;
    let service =
        tower::service_fn(|fail: bool| async move { if fail { fails().await } else { works().await } });
    let layer: CircuitLayer = circuit.layer();
    let guarded: Guarded<_, ErrorIsFailure> = layer.layer(service);
    let call: GuardedFuture<_, ErrorIsFailure, bool> = tower::Service::call(&mut guarded.clone(), false);
    assert_eq!(call.await.unwrap(), 7);
    let lenient = |result: Result<&u32, &String>| match result {
        Ok(_) => Classified::Success,
        Err(_) => Classified::Ignore,
    };
    let answer = circuit
        .layer()
        .classify(lenient)
        .layer(service)
        .oneshot(true)
        .await;
    assert!(matches!(answer, Err(CallError::Inner(error)) if error == "boom"));
    let http = tower::service_fn(|status: u16| async move {
        let response = http::Response::builder().status(status).body(());
        response.map_err(|error| error.to_string())
    });
    circuit
        .wrap(http)
        .classify(HttpStatus)
        .oneshot(503)
        .await
        .unwrap();
    let grpc = tower::service_fn(|(): ()| async { Err::<(), _>(tonic::Status::unavailable("down")) });
    let rejected_or_not = circuit.wrap(grpc).classify(GrpcStatus).oneshot(()).await;
    assert!(rejected_or_not.is_err());
    client.flush().await.unwrap();
    let totals = circuit.status().await.unwrap().totals;
    assert_eq!((totals.successes, totals.failures, totals.ignored), (1, 2, 1));

    let classified: Classified = HttpStatus::of(http::StatusCode::TOO_MANY_REQUESTS);
    assert!(matches!(classified, Classified::Failure(_)));
    let classified: Classified = GrpcStatus::of(&tonic::Status::cancelled("by the caller"));
    assert_eq!(classified, Classified::Ignore);
    let classified = Classify::<u32, String>::classify(&ErrorIsFailure, Err(&"boom".to_owned()));
    assert_eq!(classified, Classified::Failure("boom".to_owned()));
}

#[derive(Debug, PartialEq)]
enum BankError {
    Down,
    NotTried(String),
}

impl Display for BankError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl From<NotMade> for BankError {
    fn from(error: NotMade) -> Self {
        Self::NotTried(error.to_string())
    }
}

fn of_the_bank(error: &BankError) -> Classified {
    Classified::Failure(error.to_string())
}

#[circuit_breaker("bank", scope = "macros", policy = policy(), on_error = of_the_bank)]
async fn balance(works: bool) -> Result<u32, BankError> {
    if works { Ok(100) } else { Err(BankError::Down) }
}

#[circuit_breaker("bank", scope = "macros", client = client, fallback = last_known)]
fn balance_or_older(client: &Client, works: bool) -> Result<u32, BankError> {
    if works { Ok(100) } else { Err(BankError::Down) }
}

fn last_known(_client: &Client, _works: bool, why: NotMade) -> Result<u32, BankError> {
    assert!(why.is_rejected());
    Ok(90)
}

#[tokio::test]
async fn functions_are_guarded_by_the_client_of_the_process() {
    assert!(installed().is_none());
    let (cluster, client, _) = start().await;
    let one: Installed = client.clone().into();
    install(one);
    install(client.clone());
    let _: Option<Client> = installed();
    assert_eq!(balance(true).await, Ok(100));
    assert_eq!(balance_or_older(&client, true), Ok(100));
    for _ in 0..2 {
        assert_eq!(balance(false).await, Err(BankError::Down));
    }
    cluster.settle().await;
    assert!(matches!(balance(true).await, Err(BankError::NotTried(_))));
    assert_eq!(balance_or_older(&client, true), Ok(90));
}

#[test]
fn programs_without_tokio_have_a_client_that_waits() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = runtime.block_on(FakeCluster::start()).unwrap();
    let settings: ClientBuilder = Client::builder()
        .endpoints([cluster.address()])
        .timeout(Duration::from_secs(30));
    let client: blocking::Client = blocking::Client::connect(settings.clone()).unwrap();
    let circuit: blocking::Circuit = client.circuit("payment_api").scope("blocking");
    let registered: Registered = circuit.register_with(policy()).unwrap();
    assert_eq!(registered.circuit.name, *circuit.name());
    let answer: Result<u32, CallError<String>> = circuit.call(|| Ok(7));
    assert_eq!(answer.unwrap(), 7);
    let answer = circuit.call_with(|| Err::<u32, _>("boom"), |_| Classified::Ignore);
    assert!(matches!(answer, Err(CallError::Inner("boom"))));
    let permit: Result<Permit<'_>, CallError<Infallible>> = circuit.try_acquire();
    permit.unwrap().success();
    client.flush().unwrap();
    let status: CircuitStatus = circuit.status().unwrap();
    assert_eq!((status.totals.successes, status.totals.ignored), (2, 1));
    let _: (Health, ReportStats) = (client.health(), client.report_stats());
    let _: Installed = client.clone().into();
    assert!(client.close());
    let lazy: blocking::Client = blocking::Client::connect_lazy(settings).unwrap();
    assert!(lazy.close());
}

#[tokio::test(start_paused = true)]
async fn a_client_tells_whether_the_cluster_is_in_reach() {
    let cluster = FakeCluster::start().await.unwrap();
    let settings = Client::builder()
        .unreachable_after(Duration::from_millis(150))
        .on_unreachable(OnUnreachable::Reject);
    let client = cluster.client_with(settings).unwrap();
    let circuit = client.circuit("payment_api");
    circuit.register(policy()).await.unwrap();
    cluster.settle().await;
    let Health {
        mode,
        since,
        staleness,
        revision,
        ..
    } = client.health();
    let _: (Duration, Option<Duration>, u64) = (since, staleness, revision);
    assert_eq!(mode, Mode::Connected);
    assert_ne!(mode, Mode::Connecting);
    let mut edges = client.health_events();
    cluster.cut_off();
    assert_eq!(edges.next().await, Some(HealthEvent::Degraded));
    assert_eq!(client.health().mode, Mode::Degraded);
    assert!(circuit.try_acquire().await.unwrap_err().is_rejected());
    cluster.reconnect();
    let Some(HealthEvent::Recovered { after }) = edges.next().await else {
        panic!("it is in reach again")
    };
    let _: Duration = after;
}

#[tokio::test]
async fn a_fake_cluster_does_what_a_test_says() {
    let (cluster, _, circuit) = start().await;
    cluster.add_failures(&circuit, 2).await.unwrap();
    cluster.advance(Duration::from_secs(60)).await;
    assert_eq!(circuit.known_state(), Some(StateName::HalfOpen));
    cluster.simulate_recovery(&circuit).await.unwrap();
    cluster.set_state(&circuit, StateName::Open).await.unwrap();
    let status: CircuitStatus = cluster.status(circuit.name()).unwrap();
    assert_eq!(status.state, StateName::Open);
    let events: Vec<Arc<Event>> = cluster.events();
    assert_eq!(events[0].kind, EventKind::Registration);
}

/// Records the names and labels of all metrics, because dashboards use them.
struct Recorder(Mutex<BTreeSet<String>>);

static RECORDER: Recorder = Recorder(Mutex::new(BTreeSet::new()));

impl Recorder {
    fn note(&self, key: &metrics::Key) {
        let labels: Vec<_> = key.labels().map(metrics::Label::key).collect();
        let known = format!("{} {}", key.name(), labels.join(" "));
        self.0.lock().unwrap().insert(known);
    }

    fn has(&self, name_and_labels: &str) -> bool {
        self.0.lock().unwrap().contains(name_and_labels)
    }
}

impl metrics::Recorder for &Recorder {
    fn describe_counter(&self, _: metrics::KeyName, _: Option<metrics::Unit>, _: metrics::SharedString) {}
    fn describe_gauge(&self, _: metrics::KeyName, _: Option<metrics::Unit>, _: metrics::SharedString) {}
    fn describe_histogram(&self, _: metrics::KeyName, _: Option<metrics::Unit>, _: metrics::SharedString) {}

    fn register_counter(&self, key: &metrics::Key, _: &metrics::Metadata<'_>) -> metrics::Counter {
        self.note(key);
        metrics::Counter::noop()
    }

    fn register_gauge(&self, key: &metrics::Key, _: &metrics::Metadata<'_>) -> metrics::Gauge {
        self.note(key);
        metrics::Gauge::noop()
    }

    fn register_histogram(&self, key: &metrics::Key, _: &metrics::Metadata<'_>) -> metrics::Histogram {
        self.note(key);
        metrics::Histogram::noop()
    }
}

#[tokio::test]
async fn metrics_have_their_names_and_labels() {
    metrics::set_global_recorder(&RECORDER).unwrap();
    let (_cluster, client, circuit) = start().await;
    circuit.call(works()).await.unwrap();
    client.flush().await.unwrap();
    assert!(RECORDER.has("brama_client_outcomes_total scope circuit outcome"));
    assert!(RECORDER.has("brama_client_degraded "));
}

/// Every variant, with the types of its fields.
fn describe(error: &Error) -> String {
    let text = |text: &String| text.clone();
    match error {
        Error::NoClient => "no client".to_owned(),
        Error::NotFound { message } | Error::CursorForeign { message } => text(message),
        Error::SessionExpired { message } | Error::Denied { message } => text(message),
        Error::AlreadyRegistered { circuit, message } => {
            let _: &Option<Box<CircuitStatus>> = circuit;
            text(message)
        }
        Error::InvalidArgument { field, message } => text(field) + message,
        Error::LimitReached { limit, message } => text(limit) + message,
        Error::NoLeader { waited, message }
        | Error::Overloaded { waited, message }
        | Error::OutcomeUnknown { waited, message } => {
            let _: &Duration = waited;
            text(message)
        }
        Error::Unreachable {
            endpoints,
            waited,
            message,
        } => {
            let _: (&usize, &Duration) = (endpoints, waited);
            text(message)
        }
        Error::EventsCompacted { oldest, message } => {
            let _: &Option<Cursor> = oldest;
            text(message)
        }
        Error::InvalidEndpoint { endpoint } => text(endpoint),
        Error::Protocol { what } => text(what),
        Error::Other { status } => {
            let _: &tonic::Status = status;
            error.to_string()
        }
        _ => "of a later release".to_owned(),
    }
}

#[test]
fn errors_are_told_apart() {
    let error: Error = Error::from_status(tonic::Status::permission_denied("not you"));
    assert_eq!(describe(&error), "not you");
    let error: Error = CircuitName::new(None, "").unwrap_err().into();
    assert!(describe(&error).starts_with("identifier"), "{error}");
    assert_eq!(describe(&Error::NoClient), "no client");
    let outer: CallError<std::io::Error> = CallError::Cluster(error);
    assert!(outer.source().is_some());
}

/// A program may have matched these without `_`.
#[test]
fn enums_have_the_variants_that_they_had() {
    let state = |state: StateName| match state {
        StateName::Closed => "closed",
        StateName::Open => "open",
        StateName::HalfOpen => "half_open",
    };
    assert_eq!(state(StateName::HalfOpen), StateName::HalfOpen.name());
    let kind = |kind: EventKind| match kind {
        EventKind::Registration => "registration",
        EventKind::ConnectionUnregistered => "connection_unregistered",
        EventKind::ConnectionRemoved => "connection_removed",
        EventKind::Configured => "configured",
        EventKind::Success => "success",
        EventKind::Failure => "failure",
        EventKind::CircuitOpened => "circuit_opened",
        EventKind::CircuitHalfOpened => "circuit_half_opened",
        EventKind::CircuitClosed => "circuit_closed",
        EventKind::CircuitReset => "circuit_reset",
        EventKind::ProbeGranted => "probe_granted",
        EventKind::ProbeExpired => "probe_expired",
        added => added.name(),
    };
    assert!(EventKind::ALL.into_iter().all(|each| kind(each) == each.name()));
    let cause = |cause: Cause| match cause {
        Cause::Request => "request",
        Cause::Threshold => "threshold",
        Cause::Expiry => "expiry",
        Cause::Probe => "probe",
        Cause::Manual => "manual",
        Cause::Cleanup => "cleanup",
    };
    assert!(Cause::ALL.into_iter().all(|each| cause(each) == each.name()));
    let option = |option: PolicyOption| match option {
        PolicyOption::MaxAttempts => "max_attempts",
        PolicyOption::Expiry => "expiry",
        PolicyOption::ExpiryStrategy => "expiry_strategy",
        PolicyOption::InitialExpiry => "initial_expiry",
        PolicyOption::MaxExpiry => "max_expiry",
        PolicyOption::BackoffFactor => "backoff_factor",
        PolicyOption::HalfOpenMaxProbes => "half_open_max_probes",
        PolicyOption::HalfOpenSuccesses => "half_open_successes",
        PolicyOption::ProbeTimeout => "probe_timeout",
        PolicyOption::InactiveThreshold => "inactive_threshold",
        PolicyOption::CleanupInterval => "cleanup_interval",
        _ => option.name(),
    };
    for each in PolicyOption::ALL {
        assert_eq!(PolicyOption::parse(option(each)), Some(each));
        assert_eq!(
            each.is_global(),
            option(each).contains("inactive") || option(each).starts_with("cleanup")
        );
    }
    let _ = |expiry: Expiry| match expiry {
        Expiry::Ms(ms) => Some::<u64>(ms),
        Expiry::Never => None,
    };
    let _ = |strategy: ExpiryStrategy| match strategy {
        ExpiryStrategy::Fixed | ExpiryStrategy::Progressive => {}
    };
    let _ = |if_exists: IfExists| match if_exists {
        IfExists::Refuse | IfExists::Keep | IfExists::Update => {}
    };
    let _ = |outcome: Outcome| match outcome {
        Outcome::Success | Outcome::Failure | Outcome::Ignored => {}
    };
    let _ = |reply: ItemReply| match reply {
        ItemReply::NotFound => None::<(bool, StateName, u64, u32)>,
        ItemReply::Counted {
            late,
            state,
            generation,
            failure_count,
        } => Some((late, state, generation, failure_count)),
    };
    let _ = |classified: Classified| match classified {
        Classified::Success | Classified::Ignore => None::<String>,
        Classified::Failure(reason) => Some(reason),
    };
    let _ = |from: Begin| match from {
        Begin::Now | Begin::Oldest => None::<Cursor>,
        Begin::After(cursor) => Some(cursor),
    };
}

#[test]
fn values_are_made_changed_and_compared() {
    let policy = Policy {
        max_attempts: Some(3),
        expiry: Some(Expiry::Ms(1000)),
        expiry_strategy: Some(ExpiryStrategy::Progressive),
        initial_expiry_ms: Some(1000),
        max_expiry_ms: Some(60_000),
        backoff_factor: Some(1.5),
        half_open_max_probes: Some(2),
        half_open_successes: Some(2),
        probe_timeout_ms: Some(500),
        ..Policy::default()
    };
    policy.validate().unwrap();
    Expiry::Ms(1).validate("expiry").unwrap();
    let options: Vec<PolicyOption> = policy.options();
    assert_eq!((options.len(), policy.is_empty()), (9, false));
    assert_eq!(Policy::default().overlaid(&policy), policy);
    let holds = EffectivePolicy::default();
    assert_eq!((holds.max_attempts, holds.opening_ms(1)), (5, Some(60_000)));
    let global = GlobalOptions {
        cleanup_interval_ms: Some(1000),
        ..GlobalOptions::default()
    };
    global.validate().unwrap();
    assert_eq!(
        (global.options(), global.is_empty()),
        (vec![PolicyOption::CleanupInterval], false)
    );
    assert_eq!(
        GlobalOptions::default().overlaid(&global).cleanup_interval(),
        1000
    );

    let summary: Summary = Summary::of(Outcome::Failure).then(&Summary::of(Outcome::Success));
    assert_eq!(
        summary,
        Summary {
            failures: 1,
            successes: 1,
            leading_failures: 1,
            longest_failures: 1,
            trailing_failures: 0,
            leading_successes: 0,
            ignored: 0,
            rejected: 0,
            ..Summary::default()
        }
    );
    summary.validate().unwrap();
    assert_eq!(summary.calls(), 2);

    let mut metadata: Metadata = [("team", "pay")].into_iter().collect();
    metadata.insert("tier", String::from("1"));
    metadata.validate().unwrap();
    let over = metadata.overlaid(&Metadata::from([("tier", "2")]));
    assert_eq!(
        (over.get("tier"), over.len(), Metadata::new().is_empty()),
        (Some("2"), 2, true)
    );
    for (key, value) in &metadata {
        let _: (&str, &str) = (key, value);
    }

    let time: ClusterTime = ClusterTime::from_micros(1_500_000);
    let later: ClusterTime = time.plus_ms(500);
    assert_eq!((later.as_micros(), time.ms_until(later)), (2_000_000, 500));
    assert_eq!(later.since(time), Duration::from_millis(500));
    assert!(time > ClusterTime::ZERO && !time.to_string().is_empty());

    let name = CircuitName {
        scope: Some("billing".into()),
        identifier: Name::from("payment_api"),
    };
    name.validate().unwrap();
    assert_eq!(name.to_string(), "billing / payment_api");
    assert_eq!(HashSet::from([name.clone(), name]).len(), 1);
    assert_eq!(HashSet::from([Cursor::from("c1"), Cursor::from("c1")]).len(), 1);
}

/// A program keeps these in its state, sends them to other threads, and prints them.
#[test]
fn types_can_do_what_they_could() {
    fn shared<T: Clone + Debug + Send + Sync + 'static>() {}
    fn moved<T: Debug + Send + 'static>() {}
    fn stored<T: serde::Serialize + serde::de::DeserializeOwned>() {}
    fn thrown<T: StdError + Send + Sync + 'static>() {}
    fn streamed<T: Stream + Unpin + Send + 'static>() {}
    shared::<Client>();
    shared::<ClientBuilder>();
    shared::<Circuit>();
    shared::<Subscription>();
    shared::<CircuitLayer>();
    shared::<Guarded<()>>();
    shared::<Installed>();
    shared::<blocking::Client>();
    shared::<blocking::Circuit>();
    shared::<ClientEvent>();
    shared::<WatchItem>();
    moved::<OwnedPermit>();
    moved::<Reporter>();
    moved::<FakeCluster>();
    moved::<HealthEvent>();
    stored::<Event>();
    stored::<CircuitStatus>();
    stored::<Policy>();
    stored::<Summary>();
    thrown::<Error>();
    thrown::<ReportError>();
    thrown::<CallError<std::io::Error>>();
    streamed::<Events>();
    streamed::<Watch>();
}

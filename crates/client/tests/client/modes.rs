//! Modes, bulk commands and profiles.

use std::time::Duration;

use crate::support::{Cluster, LONG, patient, with_own_clock, within};
use brama_client::testing::FakeCluster;
use brama_client::{
    Bulk, BulkAction, CallError, Circuit, CircuitMode, CircuitStatus, Client, Configure, Error, EventKind,
    Expiry, From, GlobalOptions, Mode, Origin, Policy, Profile, Register, Selector, StateName, Subscription,
    WatchItem,
};
use brama_harness::processes;
use brama_harness::size::size;
use brama_harness::spec::ElectionTimeout;
use brama_harness::speed::assert_within;
use futures::StreamExt;
use tokio::time::Instant;

async fn works() -> Result<(), String> {
    Ok(())
}

async fn fails() -> Result<(), String> {
    Err("boom".to_owned())
}

/// The reason and the time of a rejection.
async fn rejection(circuit: &Circuit) -> (Option<String>, Option<Duration>) {
    match circuit.call(works()).await {
        Err(CallError::Rejected {
            state: StateName::Open,
            reason,
            retry_after,
            ..
        }) => (reason.as_deref().map(str::to_owned), retry_after),
        other => panic!("{other:?}"),
    }
}

async fn until(what: &str, is_done: impl Fn() -> bool) {
    within(what, async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

fn rejects(circuit: &Circuit) -> bool {
    circuit.known_state() == Some(StateName::Open)
}

fn passes(circuit: &Circuit) -> bool {
    circuit.known_state() == Some(StateName::Closed)
}

struct Test {
    cluster: FakeCluster,
    client: Client,
    circuit: Circuit,
}

impl Test {
    async fn start(policy: Policy) -> Self {
        let cluster = FakeCluster::start().await.unwrap();
        let client = cluster.client().unwrap();
        let circuit = client.circuit("bank");
        circuit.register(policy).await.unwrap();
        cluster.settle().await;
        Self {
            cluster,
            client,
            circuit,
        }
    }

    fn status(&self) -> CircuitStatus {
        self.cluster.status(self.circuit.name()).unwrap()
    }

    fn has_event(&self, kind: EventKind) -> bool {
        let events = self.cluster.events();
        events.iter().any(|event| event.kind == kind)
    }
}

#[tokio::test(start_paused = true)]
async fn forced_open_holds_until_its_end_and_calls_in_flight_count() {
    let test = Test::start(Policy::new().max_attempts(3)).await;
    let in_flight = [
        test.circuit.try_acquire().await.unwrap(),
        test.circuit.try_acquire().await.unwrap(),
    ];
    let ten_minutes = Duration::from_secs(600);
    let status = test
        .circuit
        .set_mode(CircuitMode::ForcedOpen, Some(ten_minutes), Some("maintenance"))
        .await
        .unwrap();
    assert_eq!(
        (status.state, status.mode()),
        (StateName::Open, CircuitMode::ForcedOpen)
    );
    let (reason, retry_after) = rejection(&test.circuit).await;
    assert_eq!(reason.as_deref(), Some("maintenance"));
    assert!(retry_after.unwrap() <= ten_minutes);
    for permit in in_flight {
        permit.failure("boom");
    }
    // A manual command changes only the state underneath.
    test.cluster.settle().await;
    assert_eq!(test.status().failure_count, 2);
    test.circuit.close(None).await.unwrap();
    assert!(rejects(&test.circuit));

    test.cluster.advance(ten_minutes - Duration::from_millis(1)).await;
    assert!(rejects(&test.circuit));
    test.cluster.advance(Duration::from_millis(1)).await;
    test.circuit.call(fails()).await.unwrap_err();
    test.cluster.settle().await;
    assert_eq!(test.status().state, StateName::Open, "the third failure");

    // Without a reason and without an end.
    let mode = CircuitMode::ForcedOpen;
    test.circuit.set_mode(mode, None, None).await.unwrap();
    let expected = (Some("the circuit is forced open".to_owned()), None);
    assert_eq!(rejection(&test.circuit).await, expected);
}

#[tokio::test(start_paused = true)]
async fn all_calls_pass_while_a_policy_is_on_trial() {
    let policy = Policy::new()
        .max_attempts(3)
        .expiry(Duration::from_secs(60))
        .ramp_duration(Duration::from_secs(600));
    let test = Test::start(policy).await;
    for mode in [CircuitMode::MetricsOnly, CircuitMode::ForcedClosed] {
        test.cluster.set_mode(&test.circuit, mode).await.unwrap();
        for _ in 0..5 {
            let failed = test.circuit.call(fails()).await;
            assert!(matches!(failed, Err(CallError::Inner(_))), "{failed:?}");
        }
        test.cluster.settle().await;
        let status = test.status();
        let states = (status.state, status.underlying_state());
        assert_eq!(states, (StateName::Closed, StateName::Open));
        assert!(passes(&test.circuit));

        test.cluster.advance(Duration::from_secs(60)).await;
        assert_eq!(test.status().underlying_state(), StateName::HalfOpen);
        let permits: Vec<_> = (0..50).map(|_| test.circuit.decide()).collect();
        for permit in permits {
            let brama_client::Decision::Pass(permit) = permit else {
                panic!("{permit:?}")
            };
            assert!(!permit.is_probe());
            permit.success();
        }
        test.cluster.settle().await;
        assert_eq!(test.status().underlying_state(), StateName::Closed);
        for _ in 0..200 {
            test.circuit.call(works()).await.unwrap();
        }
    }
    assert!(test.has_event(EventKind::ShadowOpened));
    // With the mode, the ramp ends.
    let normal = CircuitMode::Normal;
    test.cluster.set_mode(&test.circuit, normal).await.unwrap();
    for _ in 0..200 {
        test.circuit.call(works()).await.unwrap();
    }

    // The state underneath applies when the mode ends.
    let mode = CircuitMode::MetricsOnly;
    test.cluster.set_mode(&test.circuit, mode).await.unwrap();
    test.cluster.add_failures(&test.circuit, 3).await.unwrap();
    test.circuit.call(works()).await.unwrap();
    test.cluster.set_mode(&test.circuit, normal).await.unwrap();
    assert_eq!(
        rejection(&test.circuit).await.0.as_deref(),
        Some("failed by a test")
    );
    let mode = CircuitMode::ForcedClosed;
    test.cluster.set_mode(&test.circuit, mode).await.unwrap();
    test.cluster.simulate_recovery(&test.circuit).await.unwrap();
    assert_eq!(test.status().underlying_state(), StateName::Closed);
}

#[tokio::test(start_paused = true)]
async fn a_mode_ends_the_suspension_of_a_client() {
    let policy = Policy::new().max_attempts(3).min_reporters(2);
    let test = Test::start(policy).await;
    let fail = async || {
        for _ in 0..3 {
            test.circuit.call(fails()).await.unwrap_err();
        }
        test.cluster.settle().await;
    };
    fail().await;
    assert!(test.circuit.call(works()).await.unwrap_err().is_rejected());
    let mode = CircuitMode::ForcedClosed;
    test.cluster.set_mode(&test.circuit, mode).await.unwrap();
    test.circuit.call(works()).await.unwrap();
    // The cluster suspects the client again after the expiry.
    test.cluster.advance(Duration::from_secs(60)).await;
    fail().await;
    assert!(test.has_event(EventKind::ShadowReporterSuspect));
    test.circuit.call(works()).await.unwrap();
}

fn of_scope(scope: &str) -> Selector {
    Selector {
        scope: Some(scope.into()),
        ..Selector::default()
    }
}

const FORCE_OPEN: BulkAction = BulkAction::SetMode {
    mode: CircuitMode::ForcedOpen,
    duration_ms: None,
};

#[tokio::test(start_paused = true)]
async fn a_preview_shows_what_a_bulk_command_changes() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    for n in 0..60 {
        let register = Register {
            metadata: [("team", if n % 2 == 0 { "pay" } else { "search" })].into(),
            ..Register::default()
        };
        let circuit = client.scoped("shop", format!("c{n:02}"));
        circuit.register_with(register).await.unwrap();
    }
    let selector = Selector {
        metadata: vec![("team".into(), "pa*".into())],
        ..of_scope("shop")
    };
    let bulk = Bulk::new(selector.clone(), FORCE_OPEN).because("maintenance");
    client
        .scoped("shop", "c00")
        .set_mode(CircuitMode::ForcedOpen, None, Some("maintenance"))
        .await
        .unwrap();
    let preview = client.preview(&bulk, None).await.unwrap();
    assert_eq!(
        (preview.circuits.len(), preview.matched, preview.next),
        (29, 30, None)
    );
    let result = client.bulk(&bulk).await.unwrap();
    assert_eq!((result.matched, result.changed, result.refused), (30, 29, 0));
    assert_eq!(client.bulk(&bulk).await.unwrap(), result, "it is applied once");
    cluster.settle().await;
    for circuit in preview.circuits {
        assert!(rejects(&client.named(circuit.name)));
    }
    assert!(passes(&client.scoped("shop", "c01")));

    let list = brama_client::List {
        selector: Selector {
            modes: vec![CircuitMode::ForcedOpen],
            ..selector
        },
        ..Default::default()
    };
    assert_eq!(client.list(list).await.unwrap().circuits.len(), 30);
    let forced = |idle_ms| Selector {
        conditions: vec![brama_client::Condition::Forced],
        idle_ms,
        ..Selector::default()
    };
    for (idle_ms, matched) in [(0, 30), (3_600_000, 0)] {
        let reset = Bulk::new(forced(idle_ms), BulkAction::Reset);
        assert_eq!(client.bulk(&reset).await.unwrap().matched, matched);
    }
    let nothing = client
        .bulk(&Bulk::new(of_scope("blog"), FORCE_OPEN))
        .await
        .unwrap();
    assert_eq!((nothing.matched, nothing.changed), (0, 0));
    let twice = Selector {
        metadata: vec![("team".into(), "p*".into()), ("team".into(), "*y".into())],
        ..Selector::default()
    };
    let refused = client.bulk(&Bulk::new(twice, FORCE_OPEN)).await.unwrap_err();
    assert!(matches!(&refused, Error::InvalidArgument { field, .. } if field == "selector.metadata"));
}

#[tokio::test(start_paused = true)]
async fn changes_of_a_selection_are_watched() {
    let cluster = FakeCluster::start().await.unwrap();
    let client = cluster.client().unwrap();
    let circuits = ["shop", "blog"].map(|scope| client.scoped(scope, "search"));
    circuits[0].register(Policy::new()).await.unwrap();
    circuits[1].register(Policy::new()).await.unwrap();
    let mut watch = client.watch_matching(of_scope("sh*")).await.unwrap();
    let first = watch.next().await.unwrap().unwrap();
    assert!(
        matches!(&first, WatchItem::Snapshot { circuits, .. } if circuits.len() == 1),
        "{first:?}"
    );
    let wanted = Subscription::new().selector(of_scope("sh*")).from(From::Oldest);
    let mut events = client.subscribe(wanted).await.unwrap();
    circuits[1].open(None, None).await.unwrap();
    circuits[0].open(None, None).await.unwrap();
    let WatchItem::Event(event) = watch.next().await.unwrap().unwrap() else {
        panic!("no event")
    };
    assert_eq!(event.name.as_ref(), Some(circuits[0].name()));
    for expected in [1, event.revision] {
        match events.next().await.unwrap().unwrap() {
            brama_client::ClientEvent::Event { event, .. } => assert_eq!(event.revision, expected),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_profile_changes_the_policy_of_its_circuits() {
    let test = Test::start(Policy::new().expiry(Duration::from_secs(60))).await;
    let profile = |attempts| Profile {
        policy: Policy::new()
            .max_attempts(attempts)
            .expiry(Duration::from_secs(5)),
        bindings: vec![Selector {
            identifier: Some("ba*".into()),
            ..Selector::default()
        }],
        ..Profile::default()
    };
    let (revision, changed) = test
        .client
        .put_profile("fragile", profile(2), Some(0))
        .await
        .unwrap();
    assert!(changed);
    test.cluster.settle().await;
    let policy = test.status().policy;
    assert_eq!((policy.max_attempts, policy.expiry), (2, Expiry::Ms(60_000)));
    let origins = ["max_attempts", "expiry", "backoff_factor"].map(|option| policy.origin(option));
    let expected = [
        Origin::Profile("fragile".into()),
        Origin::Circuit,
        Origin::BuiltIn,
    ];
    assert_eq!(origins, expected.map(Some));

    // Somebody else changes it, too.
    let (newer, _) = test
        .client
        .put_profile("fragile", profile(1), Some(revision))
        .await
        .unwrap();
    let late = test
        .client
        .put_profile("fragile", profile(9), Some(revision))
        .await;
    assert!(
        matches!(&late, Err(Error::PolicyChanged { revision: Some(found), .. }) if *found == newer),
        "{late:?}"
    );
    let profiles = test.client.profiles().await.unwrap();
    assert_eq!(
        (profiles.len(), &*profiles[0].name, profiles[0].revision),
        (1, "fragile", newer)
    );
    assert_eq!(profiles[0].profile, profile(1));
    test.circuit.call(fails()).await.unwrap_err();
    test.cluster.settle().await;
    assert!(rejects(&test.circuit));
    assert!(test.client.remove_profile("fragile", Some(newer)).await.unwrap());
    assert!(!test.client.remove_profile("fragile", None).await.unwrap());
    assert_eq!(test.status().policy.max_attempts, 5);
}

#[tokio::test(start_paused = true)]
async fn a_policy_is_changed_only_if_nobody_else_has_changed_it() {
    let test = Test::start(Policy::new()).await;
    let options = |attempts| Configure {
        set: Policy::new().max_attempts(attempts),
        ..Configure::default()
    };
    let read = test.circuit.config().await.unwrap().policy;
    let (changed, _) = test
        .circuit
        .configure_if_revision(read.revision, options(7))
        .await
        .unwrap();
    assert_eq!(changed.max_attempts, 7);
    let late = test
        .circuit
        .configure_if_revision(read.revision, options(9))
        .await;
    assert!(
        matches!(&late, Err(Error::PolicyChanged { revision: Some(found), .. }) if *found == changed.revision),
        "{late:?}"
    );
    let global = GlobalOptions::default();
    let read = test.client.config().await.unwrap().policy;
    let client = &test.client;
    let (_, changed) = client
        .configure_if_revision(read.revision, options(8), global)
        .await
        .unwrap();
    assert!(changed);
    let late = client
        .configure_if_revision(read.revision, options(9), global)
        .await;
    assert!(matches!(late, Err(Error::PolicyChanged { .. })), "{late:?}");
}

/// With real nodes.
#[tokio::test(flavor = "multi_thread")]
async fn clients_of_all_nodes_obey_a_bulk_command() {
    // A page of a preview has 1,000.
    let count: usize = size(1010, 1500);
    let cluster = Cluster::of_three().await;
    let clients = [0, 1, 2].map(|i| cluster.client(i));
    let name = |n: usize| format!("c{n}");
    let registered = (0..count).map(|n| {
        let circuit = clients[0].scoped("shop", name(n));
        async move { circuit.register(Policy::new()).await }
    });
    let registered: Vec<_> = futures::stream::iter(registered)
        .buffer_unordered(64)
        .collect()
        .await;
    assert!(registered.iter().all(Result::is_ok));
    let circuits: Vec<_> = clients
        .iter()
        .flat_map(|client| (0..count).step_by(50).map(|n| client.scoped("shop", name(n))))
        .collect();
    until("the clients know the circuits", || circuits.iter().all(passes)).await;

    let bulk = Bulk::new(of_scope("shop"), FORCE_OPEN).because("maintenance");
    let mut page = None;
    let mut previewed = 0;
    loop {
        let preview = clients[1].preview(&bulk, page.as_deref()).await.unwrap();
        previewed += preview.circuits.len();
        page = preview.next;
        if page.is_none() {
            break;
        }
    }
    let result = clients[1].bulk(&bulk).await.unwrap();
    assert_eq!((previewed, result.changed as usize), (count, count));
    until("all clients obey", || circuits.iter().all(rejects)).await;
    assert_eq!(rejection(&circuits[0]).await.0.as_deref(), Some("maintenance"));
    // A client that starts later has no event.
    let late = cluster.client(2).scoped("shop", name(7));
    assert_eq!(rejection(&late).await.0.as_deref(), Some("maintenance"));

    let normal = BulkAction::SetMode {
        mode: CircuitMode::Normal,
        duration_ms: None,
    };
    clients[2]
        .bulk(&Bulk::new(Selector::default(), normal))
        .await
        .unwrap();
    until("all clients obey", || circuits.iter().chain([&late]).all(passes)).await;
    cluster.stop().await;
}

/// The client reads the new policy, because it measures the time of calls itself.
#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_policy_of_a_profile() {
    let cluster = Cluster::of_three().await;
    let (client, admin) = (cluster.client(0), cluster.client(1));
    let circuit = client.circuit("bank");
    circuit.register(Policy::new()).await.unwrap();
    circuit.call(works()).await.unwrap();
    let profile = Profile {
        policy: Policy::new().slow_call_duration(Duration::from_millis(20)),
        bindings: vec![Selector::default()],
        ..Profile::default()
    };
    admin.put_profile("slow", profile, None).await.unwrap();
    within("the client notices slow calls", async {
        while circuit.status().await.unwrap().slow_calls == 0 {
            let slow = async {
                tokio::time::sleep(Duration::from_millis(40)).await;
                works().await
            };
            circuit.call(slow).await.unwrap();
        }
    })
    .await;
    cluster.stop().await;
}

#[test]
fn modes_change_while_the_client_is_disconnected() {
    with_own_clock(Cluster::start(), async |cluster| {
        let settings = cluster.settings(0).unreachable_after(Duration::from_secs(1));
        let client = settings.connect_lazy().unwrap();
        let admin = cluster.direct_client();
        let [set, ended, ends, holds] = ["set", "ended", "ends", "holds"].map(|name| client.circuit(name));
        let there = |circuit: &Circuit| admin.named(circuit.name().clone());
        for circuit in [&set, &ended, &ends, &holds] {
            circuit.register(Policy::new()).await.unwrap();
        }
        let mode = CircuitMode::ForcedOpen;
        there(&ended).set_mode(mode, None, None).await.unwrap();
        there(&holds).set_mode(mode, None, None).await.unwrap();
        let began = Instant::now();
        there(&ends).set_mode(mode, Some(LONG), None).await.unwrap();
        until("the client obeys", || {
            [&ended, &ends, &holds].into_iter().all(rejects)
        })
        .await;

        cluster.link(0).down();
        until("the client is alone", || client.health().mode == Mode::Degraded).await;
        there(&set)
            .set_mode(mode, None, Some("maintenance"))
            .await
            .unwrap();
        // The clock of the node does not reach the end of `ends`.
        for circuit in [&ended, &ends] {
            there(circuit)
                .set_mode(CircuitMode::Normal, None, None)
                .await
                .unwrap();
        }
        // The client decides by what it has seen.
        set.call(works()).await.unwrap();
        for circuit in [&ended, &ends, &holds] {
            assert!(circuit.call(works()).await.unwrap_err().is_rejected());
        }
        tokio::time::pause();
        tokio::time::advance(LONG - began.elapsed() - Duration::from_millis(100)).await;
        assert!(ends.call(works()).await.unwrap_err().is_rejected());
        within("the mode ends without the cluster", async {
            while ends.call(works()).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        tokio::time::resume();
        assert!(holds.call(works()).await.unwrap_err().is_rejected());

        cluster.link(0).up();
        until("the client is connected", || {
            client.health().mode == Mode::Connected
        })
        .await;
        assert_eq!(rejection(&set).await.0.as_deref(), Some("maintenance"));
        ended.call(works()).await.unwrap();
        ends.call(works()).await.unwrap();
        assert!(holds.call(works()).await.unwrap_err().is_rejected());
    });
}

async fn leader(endpoints: &[String]) -> usize {
    let status = async |address: &String| {
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{address}"));
        processes::status(&endpoint.unwrap().connect_lazy()).await
    };
    within("a node is the leader", async {
        loop {
            let statuses = futures::future::join_all(endpoints.iter().map(status)).await;
            match processes::leader(&statuses) {
                Some(leader) => return leader,
                None => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    })
    .await
}

/// The next leader ends the mode.
#[test]
fn a_mode_ends_although_the_leader_is_killed() {
    let cluster = processes::Cluster::start(&processes::Options {
        binary: processes::find_binary().unwrap(),
        nodes: 3,
        election_timeout: ElectionTimeout::Short,
        file: String::new(),
        join: Vec::new(),
    });
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let settings = patient().endpoints(cluster.endpoints());
    let client = runtime.block_on(settings.connect()).unwrap();
    let circuit = client.circuit("bank");
    // Longer than the election.
    let lasts = Duration::from_secs(5);
    runtime.block_on(circuit.register(Policy::new())).unwrap();
    let asked = Instant::now();
    runtime.block_on(async {
        let mode = CircuitMode::ForcedOpen;
        circuit.set_mode(mode, Some(lasts), None).await.unwrap();
        // On a busy machine, the mode can end before the client sees it.
        until("the client obeys", || {
            rejects(&circuit) || asked.elapsed() >= lasts
        })
        .await;
    });
    let began = Instant::now();
    cluster.kill_node(runtime.block_on(leader(&cluster.endpoints())));
    runtime.block_on(until("the mode ends", || passes(&circuit)));
    let lasted = asked.elapsed();
    assert!(lasted >= lasts - Duration::from_millis(100), "{lasted:?}");
    assert_within("the mode", began.elapsed(), lasts + Duration::from_secs(2));
}

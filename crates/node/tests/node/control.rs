//! Modes, bulk commands, profiles and selectors.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use tonic::Code;

use brama_harness::size::size;
use brama_harness::speed::assert_within;
use brama_proto::{VOCABULARY, v1};
use v1::bulk_request::Action;
use v1::watch_response::Message as Watched;

use crate::common::{
    ApiError, Subscriber, TestCluster, fragile, local, micros, ms, name, never, next, scoped, within,
};

fn forced_open(name: &v1::CircuitName, duration_ms: Option<u64>) -> v1::SetModeRequest {
    v1::SetModeRequest {
        name: Some(name.clone()),
        mode: v1::Mode::ForcedOpen.into(),
        duration_ms,
        reason: Some("maintenance".into()),
        actor: Some("alice".into()),
        origin: None,
    }
}

fn normal(name: &v1::CircuitName) -> v1::SetModeRequest {
    v1::SetModeRequest {
        name: Some(name.clone()),
        mode: v1::Mode::Normal.into(),
        ..Default::default()
    }
}

async fn set_mode(cluster: &TestCluster, i: usize, request: v1::SetModeRequest) -> v1::Circuit {
    let response = cluster.control(i).set_mode(request).await.unwrap();
    response.into_inner().circuit.unwrap()
}

async fn subscribe(cluster: &TestCluster, i: usize, vocabulary: u32) -> Subscriber {
    // The node has applied all earlier changes.
    cluster.revision(i).await;
    let request = v1::SubscribeRequest {
        vocabulary,
        ..Default::default()
    };
    Subscriber::new(cluster.events(i), request).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn all_clients_obey_a_mode_and_the_circuit_goes_on_underneath() {
    use v1::EventType as E;
    let cluster = TestCluster::three(&[]).await;
    let circuit = name("payments");
    cluster.register(0, &circuit, fragile(never())).await;
    let mut without_vocabulary = subscribe(&cluster, 1, 0).await;
    let mut newest = subscribe(&cluster, 2, VOCABULARY).await;

    let shown = set_mode(&cluster, 1, forced_open(&circuit, None)).await;
    assert_eq!(shown.state(), v1::State::Open);
    assert_eq!(shown.last_reason.as_deref(), Some("maintenance"));
    let mode = shown.mode.unwrap();
    assert_eq!(
        (mode.mode(), mode.underlying_state(), mode.actor.as_deref()),
        (v1::Mode::ForcedOpen, v1::State::Closed, Some("alice"))
    );
    for i in 0..3 {
        assert_eq!(cluster.status(i, &circuit).await.state(), v1::State::Open);
        let answer = cluster.acquire(i, &circuit).await;
        assert_eq!((answer.admitted, answer.state()), (false, v1::State::Open));
        assert_eq!(answer.reason.as_deref(), Some("maintenance"));
    }
    // The failure opens the circuit, and only the state underneath changes.
    assert_eq!(cluster.fail(0, &circuit).await.state(), v1::State::Open);
    let closed = v1::SetModeRequest {
        mode: v1::Mode::ForcedClosed.into(),
        ..forced_open(&circuit, None)
    };
    let shown = set_mode(&cluster, 0, closed).await;
    assert_eq!(shown.state(), v1::State::Closed);
    assert_eq!(shown.mode.unwrap().underlying_state(), v1::State::Open);
    assert!(cluster.acquire(2, &circuit).await.admitted);
    let shown = set_mode(&cluster, 2, normal(&circuit)).await;
    assert_eq!((shown.state(), shown.mode), (v1::State::Open, None));

    let shown = |event: &v1::Event| (event.r#type(), event.new_state());
    let events = newest.take(5).await;
    assert_eq!(
        events.iter().map(shown).collect::<Vec<_>>(),
        [
            (E::ModeChanged, v1::State::Open),
            (E::Failure, v1::State::Open),
            (E::ShadowOpened, v1::State::Open),
            (E::ModeChanged, v1::State::Closed),
            (E::ModeChanged, v1::State::Open),
        ]
    );
    assert_eq!(events[2].shadow.unwrap().new_state(), v1::State::Open);
    assert_eq!(events[3].mode.unwrap().previous(), v1::Mode::ForcedOpen);
    assert_eq!(without_vocabulary.take(5).await, events);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mode_ends_on_time_also_after_the_leader_stopped() {
    let mut cluster = TestCluster::three(&[]).await;
    let circuit = name("payments");
    cluster.register(0, &circuit, v1::Policy::default()).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let mut subscriber = subscribe(&cluster, follower, VOCABULARY).await;
    let shown = set_mode(&cluster, follower, forced_open(&circuit, Some(4000))).await;
    let ends_at = shown.expires_at.unwrap();
    assert_eq!(shown.mode.unwrap().ends_at, Some(ends_at));
    cluster.hand_over_and_stop(leader).await;
    // On a busy machine, the time can be over already. The event shows that it was not cut short.
    let state = cluster.status(follower, &circuit).await.state();
    let now = cluster.node(follower).replica().now().as_micros().cast_signed();
    assert!(state == v1::State::Open || now >= micros(&ends_at), "{state:?}");
    let [set, ended] = subscriber.take(2).await.try_into().unwrap();
    assert_eq!(set.cause(), v1::Cause::Manual);
    assert_eq!(
        (ended.r#type(), ended.cause(), ended.new_state()),
        (v1::EventType::ModeChanged, v1::Cause::Expiry, v1::State::Closed)
    );
    let late = micros(&ended.time.unwrap()) - micros(&ends_at);
    let late = Duration::from_micros(late.try_into().expect("it does not end early"));
    assert_within("the end of the mode", late, Duration::from_secs(1));
    cluster.stop().await;
}

/// Registers `count` circuits in the scope `shop`, and one in another scope.
async fn register_many(cluster: &TestCluster, count: usize) {
    let names = (0..count).map(|n| scoped("shop", &format!("c{n:05}")));
    let registered = futures::stream::iter(names.chain([scoped("web", "c00000")]))
        .map(|name| async move { cluster.register(0, &name, v1::Policy::default()).await })
        .buffer_unordered(64);
    assert_eq!(registered.count().await, count + 1);
}

fn command(selector: v1::Selector, action: Action) -> v1::BulkRequest {
    v1::BulkRequest {
        selector: Some(selector),
        action: Some(action),
        ..Default::default()
    }
}

fn in_shop() -> v1::Selector {
    v1::Selector {
        scope: Some("shop".into()),
        ..Default::default()
    }
}

/// All pages of a dry run: the circuits that would change, and the number of those that match.
async fn preview(cluster: &TestCluster, i: usize, command: &v1::BulkRequest) -> (BTreeSet<String>, u64) {
    let mut request = v1::PreviewBulkRequest {
        command: Some(command.clone()),
        page_size: size(70, 700),
        ..Default::default()
    };
    let (mut names, mut matched) = (BTreeSet::new(), 0);
    loop {
        let page = cluster.control(i).preview_bulk(request.clone()).await.unwrap();
        let page = page.into_inner();
        assert!(page.circuits.len() <= request.page_size as usize);
        matched += page.matched;
        names.extend(page.circuits.into_iter().map(identifier));
        if page.next_page_token.is_empty() {
            return (names, matched);
        }
        request.page_token = page.next_page_token;
    }
}

fn identifier(circuit: v1::Circuit) -> String {
    circuit.name.unwrap().identifier
}

/// The circuits that match on node `i`, without asking the leader.
async fn listed(cluster: &TestCluster, i: usize, selector: v1::Selector) -> BTreeSet<String> {
    let mut request = v1::ListRequest {
        selector: Some(selector),
        page_size: size(100, 1000),
        consistency: Some(local()),
        ..Default::default()
    };
    let mut names = BTreeSet::new();
    loop {
        let page = cluster
            .circuits(i)
            .list(request.clone())
            .await
            .unwrap()
            .into_inner();
        names.extend(page.circuits.into_iter().map(identifier));
        if page.next_page_token.is_empty() {
            return names;
        }
        request.page_token = page.next_page_token;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_changes_many_circuits_as_its_dry_run_says() {
    let cluster = TestCluster::three(&[]).await;
    // A command changes 100 circuits in one step.
    let all: u64 = size(250, 3000);
    register_many(&cluster, all as usize).await;
    let already = scoped("shop", "c00007");
    set_mode(&cluster, 0, forced_open(&already, None)).await;

    let set = v1::BulkSetMode {
        mode: v1::Mode::ForcedOpen.into(),
        duration_ms: None,
    };
    let maintenance = v1::BulkRequest {
        reason: Some("maintenance".into()),
        command_id: vec![7; 16],
        ..command(in_shop(), Action::SetMode(set))
    };
    let (expected, matched) = preview(&cluster, 1, &maintenance).await;
    assert_eq!((expected.len() as u64, matched), (all - 1, all));
    let before = cluster.revision(0).await;
    let done = cluster.control(1).bulk(maintenance.clone()).await.unwrap();
    let done = done.into_inner();
    assert_eq!((done.matched, done.changed, done.refused), (all, all - 1, 0));
    assert_eq!(done.command_id, [7; 16]);
    assert_eq!(
        cluster.revision(0).await,
        before + all - 1,
        "an event for each change"
    );

    // The node that responded has applied all steps. The others follow.
    let with_mode = || v1::Selector {
        states: vec![v1::State::Open.into()],
        modes: vec![v1::Mode::ForcedOpen.into()],
        ..Default::default()
    };
    let mut changed = listed(&cluster, 1, with_mode()).await;
    assert!(changed.remove(&already.identifier));
    assert_eq!(changed, expected);
    for i in [0, 2] {
        within("all circuits are open", async {
            while listed(&cluster, i, with_mode()).await.len() < all as usize {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
    }

    // A repeated command returns the first result, and changes nothing.
    set_mode(&cluster, 0, normal(&already)).await;
    let repeated = cluster.control(2).bulk(maintenance.clone()).await.unwrap();
    assert_eq!(repeated.into_inner().changed, all - 1);
    assert_eq!(cluster.status(0, &already).await.state(), v1::State::Closed);
    let (remaining, _) = preview(&cluster, 2, &maintenance).await;
    assert_eq!(remaining, BTreeSet::from([already.identifier]));

    let nobody = v1::Selector {
        scope: Some("shoq".into()),
        ..Default::default()
    };
    let nothing = command(nobody, Action::Close(v1::BulkClose {}));
    let done = cluster.control(0).bulk(nothing).await.unwrap().into_inner();
    assert_eq!((done.matched, done.changed), (0, 0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_commands_configure_open_close_and_reset() {
    let cluster = TestCluster::start().await;
    register_many(&cluster, 4).await;
    let fits_not = v1::Policy {
        initial_expiry_ms: Some(50_000),
        ..Default::default()
    };
    let configure = v1::ConfigureRequest {
        name: Some(scoped("shop", "c00001")),
        policy: Some(fits_not),
        ..Default::default()
    };
    cluster.circuits(0).configure(configure).await.unwrap();
    let bulk = async |action| {
        let command = command(in_shop(), action);
        let (previewed, matched) = preview(&cluster, 0, &command).await;
        let done = cluster.control(0).bulk(command).await.unwrap().into_inner();
        assert_eq!((previewed.len() as u64, matched), (done.changed, done.matched));
        [done.matched, done.changed, done.refused]
    };
    let short = v1::BulkConfigure {
        policy: Some(v1::Policy {
            max_expiry_ms: Some(40_000),
            ..Default::default()
        }),
        clear: Vec::new(),
        manual_only: false,
    };
    assert_eq!(bulk(Action::Configure(short)).await, [4, 3, 1]);
    let open = v1::BulkOpen {
        expiry: Some(ms(3_600_000)),
    };
    assert_eq!(bulk(Action::Open(open)).await, [4, 4, 0]);
    assert_eq!(bulk(Action::Close(v1::BulkClose {})).await, [4, 4, 0]);
    assert_eq!(bulk(Action::Close(v1::BulkClose {})).await, [4, 0, 0]);
    cluster.fail(0, &scoped("shop", "c00002")).await;
    assert_eq!(bulk(Action::Reset(v1::BulkReset {})).await, [4, 1, 0]);
    cluster.stop().await;
}

fn slow(max_attempts: u32) -> v1::PutProfileRequest {
    v1::PutProfileRequest {
        profile: Some(v1::Profile {
            name: "slow".into(),
            policy: Some(v1::Policy {
                max_attempts: Some(max_attempts),
                ..Default::default()
            }),
            bindings: vec![in_shop()],
            ..Default::default()
        }),
        actor: Some("alice".into()),
        ..Default::default()
    }
}

/// Watches one circuit, and returns the stream after the snapshot.
async fn watch(
    cluster: &TestCluster,
    i: usize,
    name: &v1::CircuitName,
) -> tonic::Streaming<v1::WatchResponse> {
    // The node has applied all earlier changes.
    cluster.revision(i).await;
    let request = v1::WatchRequest {
        names: vec![name.clone()],
        changes_only: true,
        ..Default::default()
    };
    let mut stream = cluster.events(i).watch(request).await.unwrap().into_inner();
    loop {
        if let Some(Watched::Synced(_)) = next(&mut stream).await.unwrap().message {
            return stream;
        }
    }
}

async fn watched_event(stream: &mut tonic::Streaming<v1::WatchResponse>) -> v1::Event {
    loop {
        if let Some(Watched::Event(event)) = next(stream).await.unwrap().message {
            return event;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_is_one_change_that_all_watchers_learn_of() {
    let cluster = TestCluster::three(&[]).await;
    let (stock, other) = (scoped("shop", "stock"), scoped("web", "stock"));
    for name in [&stock, &other] {
        cluster.register(0, name, v1::Policy::default()).await;
    }
    let mut newest = watch(&cluster, 1, &stock).await;
    let before = cluster.revision(0).await;

    let put = cluster
        .control(0)
        .put_profile(slow(9))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((put.changed, put.revision), (true, before + 1));
    let again = cluster
        .control(1)
        .put_profile(slow(9))
        .await
        .unwrap()
        .into_inner();
    assert_eq!((again.changed, again.revision), (false, before + 1));
    let policy = cluster.status(2, &stock).await.policy.unwrap();
    assert_eq!(
        (policy.max_attempts, policy.profile.as_deref()),
        (9, Some("slow"))
    );
    let [inherited] = policy.inherited.try_into().unwrap();
    assert_eq!(
        (
            inherited.source(),
            inherited.profile.as_deref(),
            inherited.options
        ),
        (
            v1::PolicySource::Profile,
            Some("slow"),
            vec!["max_attempts".to_owned()]
        )
    );
    let policy = cluster.status(2, &other).await.policy.unwrap();
    assert_eq!((policy.max_attempts, policy.profile), (5, None));

    let event = watched_event(&mut newest).await;
    assert_eq!(
        (event.r#type(), event.name, event.profile.as_deref()),
        (v1::EventType::ProfileChanged, None, Some("slow"))
    );
    assert_eq!(event.actor.as_deref(), Some("alice"));
    let of_all = v1::ConfigureRequest {
        policy: Some(fragile(never())),
        ..Default::default()
    };
    cluster.circuits(2).configure(of_all).await.unwrap();
    let event = watched_event(&mut newest).await;
    assert_eq!((event.r#type(), event.name), (v1::EventType::Configured, None));
    cluster.open(0, &stock).await;
    let event = watched_event(&mut newest).await;
    assert_eq!(
        (event.r#type(), event.name),
        (v1::EventType::CircuitOpened, Some(stock.clone()))
    );

    let listed = cluster
        .control(1)
        .list_profiles(v1::ListProfilesRequest::default())
        .await;
    let [profile] = listed.unwrap().into_inner().profiles.try_into().unwrap();
    assert_eq!(
        (profile.revision, &profile.bindings),
        (put.revision, &vec![in_shop()])
    );
    let remove = |name: &str| v1::RemoveProfileRequest {
        name: name.into(),
        ..Default::default()
    };
    for (name, existed) in [("slow", true), ("slow", false), ("fast", false)] {
        let removed = cluster.control(2).remove_profile(remove(name)).await.unwrap();
        assert_eq!(removed.into_inner().existed, existed, "{name}");
    }
    assert_eq!(cluster.status(0, &stock).await.policy.unwrap().max_attempts, 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_can_name_the_revision_that_it_expects() {
    let cluster = TestCluster::three(&[]).await;
    let circuit = name("payments");
    cluster.register(0, &circuit, v1::Policy::default()).await;
    let configure = |name: Option<&v1::CircuitName>, max_attempts, if_revision| v1::ConfigureRequest {
        name: name.cloned(),
        policy: Some(v1::Policy {
            max_attempts: Some(max_attempts),
            ..Default::default()
        }),
        if_revision: Some(if_revision),
        ..Default::default()
    };
    let changed = ApiError::new(Code::FailedPrecondition, "POLICY_CHANGED", None);
    for name in [Some(&circuit), None] {
        let first = cluster
            .circuits(0)
            .configure(configure(name, 7, 0))
            .await
            .unwrap();
        let revision = first.into_inner().policy.unwrap().revision;
        assert_eq!(revision, cluster.revision(0).await);
        let late = cluster
            .circuits(1)
            .configure(configure(name, 8, 0))
            .await
            .unwrap_err();
        assert_eq!(ApiError::from_status(&late), changed);
        assert!(
            late.message().contains(&format!("revision {revision}")),
            "{late:?}"
        );
        let second = configure(name, 8, revision);
        cluster.circuits(2).configure(second).await.unwrap();
    }
    let put = |if_revision| v1::PutProfileRequest {
        if_revision: Some(if_revision),
        ..slow(3)
    };
    cluster.control(0).put_profile(put(0)).await.unwrap();
    let late = cluster.control(0).put_profile(put(0)).await.unwrap_err();
    assert_eq!(ApiError::from_status(&late), changed);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_select_listed_circuits_events_and_watched_circuits() {
    let cluster = TestCluster::start().await;
    let register = |scope: &str, identifier: &str, team: &str| v1::RegisterRequest {
        name: Some(scoped(scope, identifier)),
        metadata: [("team".to_owned(), team.to_owned())].into(),
        ..Default::default()
    };
    for (scope, identifier, team) in [
        ("shop", "stock", "pay"),
        ("shop", "prices", "web"),
        ("shop2", "stock", "payments"),
        ("web", "cart", "pay"),
    ] {
        let request = register(scope, identifier, team);
        cluster.circuits(0).register(request).await.unwrap();
    }
    let of_pay = v1::Selector {
        scope: Some("shop*".into()),
        metadata: [("team".to_owned(), "pay*".to_owned())].into(),
        ..Default::default()
    };
    assert_eq!(
        listed(&cluster, 0, of_pay.clone()).await,
        BTreeSet::from(["stock".into()])
    );
    let request = v1::WatchRequest {
        selector: Some(of_pay.clone()),
        vocabulary: VOCABULARY,
        ..Default::default()
    };
    let mut stream = cluster.events(0).watch(request).await.unwrap().into_inner();
    let Some(Watched::Snapshot(page)) = next(&mut stream).await.unwrap().message else {
        panic!("a snapshot");
    };
    let scopes: Vec<_> = page
        .circuits
        .into_iter()
        .map(|circuit| circuit.name.unwrap().scope)
        .collect();
    assert_eq!(scopes, [Some("shop".to_owned()), Some("shop2".to_owned())]);

    let request = v1::SubscribeRequest {
        selector: Some(v1::Selector {
            states: vec![v1::State::Open.into()],
            ..of_pay
        }),
        from: Some(v1::subscribe_request::From::Oldest(true)),
        ..Default::default()
    };
    let mut subscriber = Subscriber::new(cluster.events(0), request).await.unwrap();
    cluster.open(0, &scoped("web", "cart")).await;
    cluster.open(0, &scoped("shop", "prices")).await;
    cluster.open(0, &scoped("shop2", "stock")).await;
    let later = register("shop3", "new", "pay");
    cluster.circuits(0).register(later).await.unwrap();
    cluster.open(0, &scoped("shop3", "new")).await;
    let opened = subscriber.take(2).await;
    let scopes: Vec<_> = opened
        .into_iter()
        .map(|event| event.name.unwrap().scope)
        .collect();
    assert_eq!(scopes, [Some("shop2".to_owned()), Some("shop3".to_owned())]);
    // The watch also has the registration of the new circuit.
    for expected in ["shop2", "shop3", "shop3"] {
        let name = watched_event(&mut stream).await.name.unwrap();
        assert_eq!(name.scope.as_deref(), Some(expected));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_control_requests_name_the_field() {
    let cluster = TestCluster::start().await;
    let circuit = name("payments");
    cluster.register(0, &circuit, v1::Policy::default()).await;
    let before = cluster.revision(0).await;
    let long = || v1::Selector {
        identifier: Some("x".repeat(256)),
        ..Default::default()
    };
    let close = || Action::Close(v1::BulkClose {});
    let endless = Action::SetMode(v1::BulkSetMode {
        mode: v1::Mode::ForcedOpen.into(),
        duration_ms: Some(u64::MAX),
    });
    let and_back = Action::Configure(v1::BulkConfigure {
        policy: Some(fragile(never())),
        clear: vec!["max_attempts".into()],
        manual_only: false,
    });
    for (command, field) in [
        (v1::BulkRequest::default(), "selector"),
        (
            v1::BulkRequest {
                action: None,
                ..command(in_shop(), close())
            },
            "action",
        ),
        (command(long(), close()), "selector.identifier"),
        (command(in_shop(), endless), "set_mode.duration_ms"),
        (command(in_shop(), and_back), "configure.clear"),
    ] {
        let refused = cluster.control(0).bulk(command.clone()).await.unwrap_err();
        assert_eq!(ApiError::from_status(&refused), ApiError::invalid(field));
        let request = v1::PreviewBulkRequest {
            command: Some(command),
            ..Default::default()
        };
        let refused = cluster.control(0).preview_bulk(request).await.unwrap_err();
        assert_eq!(
            ApiError::from_status(&refused),
            ApiError::invalid(&format!("command.{field}"))
        );
    }
    for (request, field) in [
        (forced_open(&name(""), None), "name.identifier"),
        (forced_open(&circuit, Some(0)), "duration_ms"),
        (
            v1::SetModeRequest {
                mode: 0,
                ..normal(&circuit)
            },
            "mode",
        ),
        (
            v1::SetModeRequest {
                duration_ms: Some(5),
                ..normal(&circuit)
            },
            "duration_ms",
        ),
    ] {
        let refused = cluster.control(0).set_mode(request).await.unwrap_err();
        assert_eq!(ApiError::from_status(&refused), ApiError::invalid(field));
    }
    let missing = cluster
        .control(0)
        .set_mode(normal(&name("nobody")))
        .await
        .unwrap_err();
    assert_eq!(
        ApiError::from_status(&missing),
        ApiError::new(Code::NotFound, "CIRCUIT_NOT_FOUND", None)
    );
    let profile = |name: &str, base: Option<&str>| v1::PutProfileRequest {
        profile: Some(v1::Profile {
            name: name.into(),
            base: base.map(str::to_owned),
            ..Default::default()
        }),
        ..Default::default()
    };
    for (request, field) in [
        (v1::PutProfileRequest::default(), "profile"),
        (profile("", None), "profile.name"),
        (profile("a", Some("b")), "profile.base"),
    ] {
        let refused = cluster.control(0).put_profile(request).await.unwrap_err();
        assert_eq!(ApiError::from_status(&refused), ApiError::invalid(field));
    }
    let request = v1::ListRequest {
        selector: Some(long()),
        ..Default::default()
    };
    let refused = cluster.circuits(0).list(request).await.unwrap_err();
    assert_eq!(
        ApiError::from_status(&refused),
        ApiError::invalid("selector.identifier")
    );
    let request = v1::WatchRequest {
        selector: Some(long()),
        ..Default::default()
    };
    let refused = cluster.events(0).watch(request).await.unwrap_err();
    assert_eq!(
        ApiError::from_status(&refused),
        ApiError::invalid("selector.identifier")
    );
    let request = v1::SubscribeRequest {
        selector: Some(long()),
        ..Default::default()
    };
    let refused = cluster.events(0).subscribe(request).await.unwrap_err();
    assert_eq!(
        ApiError::from_status(&refused),
        ApiError::invalid("selector.identifier")
    );
    assert_eq!(cluster.revision(0).await, before);
    cluster.stop().await;
}

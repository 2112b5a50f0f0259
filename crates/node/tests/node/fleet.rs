//! The protocol of deciding clients.

mod pacing;
mod streams;

use brama_proto::v1;
use brama_proto::v1::fleet_client::FleetClient;
use futures::future::join_all;
use serde_json::{Value, json};
use tonic::transport::Channel;
use tonic::{Code, Streaming};

use crate::common::http::{send, send_json};
use crate::common::{Subscriber, TestCluster, name, next, within};

const SYNC: &str = "/v1/client/sync";

async fn connect(cluster: &TestCluster, node: usize) -> FleetClient<Channel> {
    let address = format!("http://{}", cluster.address(node));
    FleetClient::connect(address).await.unwrap()
}

fn request_of(instance: &str, names: impl IntoIterator<Item = v1::CircuitName>) -> v1::SyncRequest {
    let wanted = |name| v1::WantedCircuit {
        name: Some(name),
        ..Default::default()
    };
    v1::SyncRequest {
        client: Some(v1::ClientInfo {
            instance: instance.to_owned(),
            ..Default::default()
        }),
        circuits: names.into_iter().map(wanted).collect(),
        heartbeat_ms: 100,
        ..Default::default()
    }
}

async fn watch(cluster: &TestCluster, node: usize) -> Streaming<v1::SyncResponse> {
    let mut client = connect(cluster, node).await;
    client
        .watch(request_of("", [name("a")]))
        .await
        .unwrap()
        .into_inner()
}

async fn view(stream: &mut Streaming<v1::SyncResponse>) -> v1::CircuitView {
    within("a view", async {
        loop {
            if let Some(view) = next(stream).await.unwrap().views.pop() {
                return view;
            }
        }
    })
    .await
}

async fn sync(cluster: &TestCluster, node: usize, request: &Value) -> Value {
    send_json(cluster.address(node), "POST", SYNC, request)
        .await
        .json()
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_small_fleet_is_told_of_a_stray_failure() {
    let cluster = TestCluster::start().await;
    cluster.register(0, &name("a"), v1::Policy::default()).await;
    let mut first = watch(&cluster, 0).await;
    assert_eq!(view(&mut first).await.hold_after, 5);
    cluster.fail(0, &name("a")).await;
    assert!(view(&mut first).await.report.unwrap().next_success);

    let _others = join_all((0..8).map(|_| watch(&cluster, 0))).await;
    assert_eq!(view(&mut first).await.report.unwrap().share, Some(1.0));
    cluster.succeed(0, &name("a")).await;
    for _ in 0..5 {
        cluster.fail(0, &name("a")).await;
    }
    let opened = view(&mut first).await;
    assert_eq!((opened.admit(), opened.generation), (v1::Admit::None, 2));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_entries_and_unknown_fields_lose_no_batch() {
    let cluster = TestCluster::three(&[]).await;
    let body = r#"{"future": 1, "client": null,
        "session": {"id": "5f0c1d2e3a4b5c6d7e8f90a1b2c3d4e5", "sequence": 1},
        "circuits": [{"name": {"identifier": "a"}, "register": {"policy": {"max_attempts": 1}}}],
        "items": [null, {"name": {"identifier": ""}}, {"name": {"identifier": "a"}, "outcomes": 7},
          {"name": {"identifier": "a"}, "outcomes": ["failure"], "reason": "cut \ud83d", "new": {}}]}"#;
    for node in 0..3 {
        let headers = [("Content-Type", "application/json")];
        let answer = send(cluster.address(node), "POST", SYNC, &headers, body)
            .await
            .json();
        for bad in 0..3 {
            assert_eq!(
                answer["results"][bad]["error"]["reason"], "INVALID_ARGUMENT",
                "{answer}"
            );
        }
        assert_eq!(answer["results"][3]["applied"]["state"], "open");
    }
    let circuit = cluster.status(0, &name("a")).await;
    assert_eq!(
        (circuit.last_reason(), circuit.totals.unwrap().failures),
        ("cut \u{fffd}", 1)
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_does_not_bring_back_an_unregistered_circuit() {
    let cluster = TestCluster::start().await;
    let seen = cluster
        .register(0, &name("a"), v1::Policy::default())
        .await
        .revision;
    let unregister = v1::UnregisterRequest {
        name: Some(name("a")),
        ..Default::default()
    };
    cluster.circuits(0).unregister(unregister).await.unwrap();
    let mut request = json!({"circuits": [{"name": {"identifier": "a"}, "seen": seen, "register": {}}]});
    assert_eq!(
        sync(&cluster, 0, &request).await["views"][0]["unregistered"],
        true
    );

    // What the client knows of another cluster means nothing here.
    request["cluster_id"] = "another".into();
    request["items"] = json!([{"name": {"identifier": "a"}, "outcomes": ["failure"]}]);
    assert_eq!(
        sync(&cluster, 0, &request).await["results"][0]["applied"]["result"],
        "late"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_serves_clients_and_forwards_their_reports() {
    let mut cluster = TestCluster::start().await;
    cluster.register(0, &name("a"), v1::Policy::default()).await;
    let learner = cluster.join().await;
    within("the learner is ready", cluster.node(learner).ready()).await;
    let mut stream = watch(&cluster, learner).await;
    while view(&mut stream).await.admit() != v1::Admit::All {}
    let report = json!({"can_wait": true, "items": [{"name": {"identifier": "a"}, "outcomes": ["success"]}]});
    join_all((0..100).map(|_| sync(&cluster, learner, &report))).await;
    assert_eq!(cluster.open(0, &name("a")).await.totals.unwrap().successes, 100);
    assert_eq!(view(&mut stream).await.admit(), v1::Admit::None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_of_transitions_resumes_although_reports_are_gone() {
    let cluster = TestCluster::three(&[("limits.max_events", "10")]).await;
    let cursor = Subscriber::new(cluster.events(0), Default::default())
        .await
        .unwrap()
        .cursor;
    for circuit in ["a", "b"].map(name) {
        cluster.register(0, &circuit, v1::Policy::default()).await;
        for _ in 0..20 {
            cluster.fail(0, &circuit).await;
        }
    }
    cluster.revision(1).await;
    let resume = |events: &[&str]| {
        let from = Some(v1::subscribe_request::From::After(cursor.clone()));
        let events = events.iter().map(ToString::to_string).collect();
        Subscriber::new(
            cluster.events(1),
            v1::SubscribeRequest {
                events,
                from,
                ..Default::default()
            },
        )
    };
    let opened = resume(&["state_change"]).await.unwrap().take(2).await;
    assert!(
        opened
            .into_iter()
            .filter_map(|event| event.name)
            .eq(["a", "b"].map(name))
    );
    for with_reports in [&[][..], &["state_change", "failure"]] {
        assert_eq!(resume(with_reports).await.err().unwrap().code(), Code::OutOfRange);
    }
    cluster.stop().await;
}

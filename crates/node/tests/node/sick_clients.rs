//! What nodes tell a client whose failures are its own. The tests of the core cover the rules.

use brama_harness::in_process::Options;
use brama_node::tasks::controller::Tuning;
use brama_proto::v1;
use brama_proto::v1::fleet_client::FleetClient;
use serde_json::{Value, json};
use tonic::Streaming;

use crate::common::http::{send, send_json};
use crate::common::{TestCluster, name, next, within};

/// A deciding client that only uses `Sync`.
pub(crate) struct Replica {
    id: u8,
    sequence: u64,
}

impl Replica {
    pub(crate) fn new(id: u8) -> Self {
        Self { id, sequence: 0 }
    }

    fn session(&self) -> String {
        format!("{:02x}", self.id).repeat(16)
    }

    pub(crate) async fn sync(&self, cluster: &TestCluster, node: usize, mut request: Value) -> Value {
        request["client"] = json!({"instance": self.session(), "host": format!("web-{}", self.id)});
        request["circuits"] = json!([{"name": {"identifier": "a"}}]);
        let response = send_json(cluster.address(node), "POST", "/v1/client/sync", &request);
        response.await.json()
    }

    /// Returns the view after the item.
    pub(crate) async fn report(&mut self, cluster: &TestCluster, node: usize, mut item: Value) -> Value {
        self.sequence += 1;
        item["name"] = json!({"identifier": "a"});
        let session = json!({"id": self.session(), "sequence": self.sequence});
        let answer = self
            .sync(cluster, node, json!({"session": session, "items": [item]}))
            .await;
        assert!(answer["results"][0]["applied"].is_object(), "{answer}");
        answer["views"][0].clone()
    }

    /// The id of the permit. `None`: it was refused.
    async fn acquire(&self, cluster: &TestCluster, node: usize) -> Option<String> {
        let id = format!("{:032x}", rand::random::<u128>());
        let acquire = json!({"acquire": [{"name": {"identifier": "a"}, "permit_id": id}]});
        let answer = self.sync(cluster, node, acquire).await;
        (answer["permits"][0]["answer"]["admitted"] == true).then_some(id)
    }
}

pub(crate) fn calls(outcome: &str, count: usize) -> Value {
    json!({"outcomes": vec![outcome; count], "reason": (outcome == "failure").then_some("no route")})
}

/// The probe of a stopped client counts in the totals only.
fn own_probe(outcome: &str) -> Value {
    json!({"outcomes": [outcome], "generation": 0})
}

async fn watch(cluster: &TestCluster, node: usize, instance: &str) -> Streaming<v1::SyncResponse> {
    let request = v1::SyncRequest {
        client: Some(v1::ClientInfo {
            instance: instance.to_owned(),
            ..Default::default()
        }),
        circuits: vec![v1::WantedCircuit {
            name: Some(name("a")),
            ..Default::default()
        }],
        heartbeat_ms: 100,
        ..Default::default()
    };
    let mut client = FleetClient::connect(format!("http://{}", cluster.address(node)))
        .await
        .unwrap();
    client.watch(request).await.unwrap().into_inner()
}

async fn view_with(
    stream: &mut Streaming<v1::SyncResponse>,
    holds: impl Fn(&v1::CircuitView) -> bool,
) -> v1::CircuitView {
    within("a view", async {
        loop {
            if let Some(view) = next(stream).await.unwrap().views.into_iter().find(&holds) {
                return view;
            }
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_and_sync_name_a_suspect() {
    let cluster = TestCluster::three(&[]).await;
    let policy = v1::Policy {
        max_attempts: Some(3),
        min_reporters: Some(2),
        ..Default::default()
    };
    cluster.register(0, &name("a"), policy).await;
    let mut sick = Replica::new(7);
    let leader = cluster.leader().await;
    let told = sick.report(&cluster, leader, calls("failure", 25)).await["suspension"].clone();
    assert_eq!(told["sessions"], json!([sick.session()]), "{told}");
    for node in 0..3 {
        cluster.revision(node).await;
        let view = &sick.sync(&cluster, node, json!({})).await["views"][0];
        assert_eq!(view["suspension"]["revision"], told["revision"], "{view}");
        let mut stream = watch(&cluster, node, "a later client").await;
        let suspension = view_with(&mut stream, |_| true).await.suspension.unwrap();
        assert_eq!(
            (json!(suspension.revision), suspension.sessions),
            (told["revision"].clone(), vec![vec![7; 16]])
        );
        assert!((30_000..=60_000).contains(&suspension.remaining_ms.unwrap()));
    }
    cluster.stop().await;
}

/// Three nodes with the circuit `a`, whose client 1 needs one more failure to be stopped.
async fn before_a_stop(tuning: Tuning) -> (TestCluster, usize, Replica, Replica) {
    let options = Options {
        nodes: 3,
        tuning,
        ..Options::default()
    };
    let cluster = TestCluster::new(options).await;
    cluster.register(0, &name("a"), v1::Policy::default()).await;
    let leader = cluster.leader().await;
    let (mut sick, mut healthy) = (Replica::new(1), Replica::new(2));
    sick.report(&cluster, leader, calls("failure", 4)).await;
    healthy.report(&cluster, leader, calls("success", 1)).await;
    (cluster, leader, sick, healthy)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_client_is_told_so_and_operators_see_why() {
    // The pause outlasts the test.
    let tuning = Tuning {
        first_pause_ms: 60_000,
        ..Tuning::default()
    };
    let (cluster, leader, mut sick, healthy) = before_a_stop(tuning).await;
    let follower = (leader + 1) % 3;
    let mut stream = watch(&cluster, leader, &sick.session()).await;
    let view = sick.report(&cluster, leader, calls("failure", 1)).await;
    assert_eq!(
        (&view["admit"], &view["suspension"]["reason"]),
        (&json!("all"), &json!("no route"))
    );
    let first = view_with(&mut stream, |view| view.suspension.is_some()).await;
    assert_eq!(first.report.unwrap().every_ms, 30_000, "half of the pause");
    assert!(healthy.sync(&cluster, leader, json!({})).await["views"][0]["suspension"].is_null());

    cluster.revision(follower).await;
    let path = "/v1/circuits/a/callers";
    let callers = send(cluster.address(follower), "GET", path, &[], "").await;
    let stopped = &callers.json()["failing"][0];
    let shown = ["/host", "/suspect", "/stop/rule/kind"].map(|field| stopped.pointer(field).cloned());
    assert_eq!(json!(shown), json!(["web-1", true, "max_attempts"]), "{stopped}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_client_gets_short_pauses_and_recovers_on_any_node() {
    let (cluster, leader, mut sick, _) = before_a_stop(Tuning::default()).await;
    let mut stream = watch(&cluster, leader, &sick.session()).await;
    let view = sick.report(&cluster, leader, calls("failure", 1)).await;
    assert_eq!(view["report"]["every_ms"], 500, "{view}");
    let first = &view["suspension"];
    assert!(first["remaining_ms"].as_u64().unwrap() < 1000, "{first}");

    let first_revision = first["revision"].as_u64().unwrap();
    let follower = (leader + 1) % 3;
    within("the next pause", async {
        loop {
            let view = sick.report(&cluster, follower, own_probe("failure")).await;
            if view["suspension"]["revision"].as_u64() > Some(first_revision) {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    })
    .await;
    let revision = |view: &v1::CircuitView| view.suspension.as_ref().map(|suspension| suspension.revision);
    view_with(&mut stream, |next| revision(next) > Some(first_revision)).await;

    sick.report(&cluster, follower, own_probe("success")).await;
    cluster.revision(follower).await;
    let recovered = &sick.sync(&cluster, follower, json!({})).await["views"][0];
    assert_eq!(recovered["admit"], "all", "{recovered}");
    assert!(recovered["suspension"].is_null(), "{recovered}");
    let last = view_with(&mut stream, |view| view.suspension.is_none()).await;
    assert_eq!((last.admit(), last.report.unwrap().every_ms), (v1::Admit::All, 0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_client_probes_after_the_one_that_opened_the_circuit() {
    let cluster = TestCluster::start().await;
    cluster.register(0, &name("a"), v1::Policy::default()).await;
    let (mut sick, mut healthy) = (Replica::new(1), Replica::new(2));
    assert_eq!(
        sick.report(&cluster, 0, calls("failure", 5)).await["admit"],
        "none"
    );
    let expiry = json!({"expiry": {"ms": 1}});
    send_json(cluster.address(0), "POST", "/v1/circuits/a/open", &expiry).await;
    healthy
        .report(&cluster, 0, json!({"summary": {"rejected": 1}}))
        .await;
    let permit = within("a permit", async {
        loop {
            if let Some(permit) = sick.acquire(&cluster, 0).await {
                return permit;
            }
        }
    })
    .await;
    let probe = |outcome, permit| json!({"outcomes": [outcome], "permit_id": permit});
    assert_eq!(
        sick.report(&cluster, 0, probe("failure", permit)).await["admit"],
        "ask"
    );
    // The node knows the session from the reports of this instance.
    assert_eq!(sick.acquire(&cluster, 0).await, None);
    let permit = healthy.acquire(&cluster, 0).await.unwrap();
    assert_eq!(
        healthy.report(&cluster, 0, probe("success", permit)).await["admit"],
        "all"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_fleet_samples_more_calls_while_its_circuit_waits() {
    let cluster = TestCluster::start().await;
    cluster.register(0, &name("a"), v1::Policy::default()).await;
    let mut stream = watch(&cluster, 0, "").await;
    let _others = futures::future::join_all((0..8).map(|_| watch(&cluster, 0, ""))).await;
    let share = |view: &v1::CircuitView| view.report.and_then(|report| report.share).unwrap_or(1.0);
    let mut healthy = Replica::new(1);
    // On a busy machine, the wait can end before the node looks.
    for id in 2..20 {
        healthy
            .report(
                &cluster,
                0,
                json!({"summary": {"successes": 100_000, "leading_successes": 100_000}}),
            )
            .await;
        let mut before = share(&view_with(&mut stream, |view| share(view) < 0.01).await);
        healthy.report(&cluster, 0, calls("success", 4)).await;
        healthy.report(&cluster, 0, calls("success", 4)).await;
        Replica::new(id).report(&cluster, 0, calls("failure", 5)).await;
        loop {
            let view = view_with(&mut stream, |_| true).await;
            if view.admit() == v1::Admit::None {
                break;
            }
            if share(&view) > 10.0 * std::mem::replace(&mut before, share(&view)) {
                return cluster.stop().await;
            }
        }
        send_json(cluster.address(0), "POST", "/v1/circuits/a/reset", &json!({})).await;
    }
    panic!("the share was never raised");
}

//! Clients that start while a node is silent, or while no node has a quorum.

use std::net::SocketAddr;
use std::time::Duration;

use brama_client::{CallError, Circuit, CircuitMode, Policy, RejectionCause};
use brama_harness::in_process::{self, Options};
use brama_proto::v1::SyncRequest;
use brama_proto::v1::fleet_client::FleetClient;
use tokio::net::TcpListener;
use tonic::transport::Endpoint;

use crate::support::{Cluster, patient, within};

async fn force_open(cluster: &Cluster, identifier: &str) {
    let circuit = cluster.direct_client().circuit(identifier);
    circuit.register(Policy::default()).await.unwrap();
    circuit
        .set_mode(CircuitMode::ForcedOpen, None, None)
        .await
        .unwrap();
}

async fn is_forced(circuit: &Circuit) -> bool {
    matches!(
        circuit.try_acquire().await,
        Err(CallError::Rejected {
            cause: RejectionCause::Forced,
            ..
        })
    )
}

/// Ends when the streams of a node say that it has no quorum. A new client believes its stream,
/// which learns of that later than the node's replica.
async fn no_quorum(node: SocketAddr) {
    let endpoint = Endpoint::from_shared(format!("http://{node}")).unwrap();
    let mut client = FleetClient::new(endpoint.connect().await.unwrap());
    let mut stream = client.watch(SyncRequest::default()).await.unwrap().into_inner();
    while stream.message().await.unwrap().unwrap().has_quorum {}
}

#[tokio::test]
async fn silent_nodes_do_not_use_up_the_first_wait() {
    let cluster = Cluster::start().await;
    force_open(&cluster, "pay").await;
    // One after the other, they would take 16 s.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut endpoints = vec![silent.local_addr().unwrap().to_string(); 8];
    endpoints.push(cluster.link(0).address().to_string());
    let limit = Duration::from_secs(15);
    let settings = patient().endpoints(endpoints).begin_with_first();
    let client = settings
        .acquire_timeout(limit)
        .timeout(limit)
        .connect_lazy()
        .unwrap();
    let (pay, mail) = (client.circuit("pay"), client.circuit("mail"));
    let (is_forced, registered) = tokio::join!(is_forced(&pay), mail.register(Policy::default()));
    assert!(is_forced && registered.unwrap().created);
    assert!(client.close().await);
    cluster.stop().await;
}

#[tokio::test]
async fn the_last_node_gives_modes_also_to_circuits_that_are_used_later() {
    let mut cluster = Cluster::of_three().await;
    force_open(&cluster, "pay").await;
    force_open(&cluster, "later").await;
    // After this read, the node has both.
    let only_first = patient().endpoints([cluster.link(0).address().to_string()]);
    let running = only_first
        .unreachable_after(Duration::from_secs(2))
        .connect_lazy()
        .unwrap();
    running.circuit("pay").status().await.unwrap();
    running.circuit("mail").register(Policy::default()).await.unwrap();
    cluster.down(1).await;
    cluster.down(2).await;
    let pause = || tokio::time::sleep(Duration::from_millis(20));
    within("the client is offline", async {
        while running.health().mode != brama_client::Mode::Degraded {
            pause().await;
        }
    })
    .await;

    for first in [0, 1] {
        assert!(is_forced(&cluster.client(first).circuit("pay")).await);
    }
    within("the offline client has the mode", async {
        while !is_forced(&running.circuit("later")).await {
            pause().await;
        }
    })
    .await;
    assert!(running.circuit("mail").try_acquire().await.is_ok());
    cluster.stop().await;
}

#[tokio::test]
async fn a_node_that_is_cut_off_does_not_bring_a_lifted_mode_back() {
    let options = Options {
        nodes: 3,
        peer_links: true,
        ..Default::default()
    };
    let cluster = in_process::Cluster::start(options).await;
    let leader = cluster.leader().await;
    let stale = (leader + 1) % 3;
    let settings = |nodes: &[usize]| {
        let endpoints = nodes.iter().map(|node| cluster.address(*node).to_string());
        patient().endpoints(endpoints).begin_with_first()
    };
    let start = |nodes: &[usize]| settings(nodes).connect_lazy().unwrap().circuit("pay");
    let operator = start(&[leader]);
    operator.register(Policy::default()).await.unwrap();
    operator
        .set_mode(CircuitMode::ForcedOpen, None, None)
        .await
        .unwrap();
    start(&[stale]).status().await.unwrap();
    cluster.peer_link(stale).down();
    operator.set_mode(CircuitMode::Normal, None, None).await.unwrap();
    within(
        "the node says that it is behind",
        no_quorum(cluster.address(stale)),
    )
    .await;

    assert!(start(&[stale, leader]).try_acquire().await.is_ok());
    assert!(is_forced(&start(&[stale])).await);
    cluster.stop().await;
}

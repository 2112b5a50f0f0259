//! Starting and stopping a node: health, leadership, deadlines, connection limits.

use std::net::TcpListener;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use brama_harness::TIMEOUT;
use brama_harness::in_process::{Cluster, Options, STOP_TIMEOUT};
use brama_harness::spec::ElectionTimeout;
use brama_harness::speed::assert_within;
use brama_node::Node;
use brama_node::lifecycle::StartError;
use brama_proto::v1;
use brama_proto::v1::circuits_client::CircuitsClient;
use brama_proto::v1::events_client::EventsClient;

use crate::common::{stop_gracefully, three_nodes, within};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_only_with_a_majority() {
    let mut cluster = Cluster::prepare(three_nodes(ElectionTimeout::Short));

    // A single node of three runs, but does not serve.
    cluster.start_node(0).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for service in ["", "brama.v1.Circuits", "brama.v1.Events"] {
        assert_eq!(
            health(cluster.node(0), service).await,
            ServingStatus::NotServing,
            "{service:?}"
        );
    }

    // With the others, it serves.
    cluster.start_node(1).await;
    cluster.start_node(2).await;
    cluster.ready().await;
    for i in 0..3 {
        until(cluster.node(i), ServingStatus::Serving).await;
    }

    // Without them, it stops serving.
    cluster.stop_node(1).await;
    cluster.stop_node(2).await;
    until(cluster.node(0), ServingStatus::NotServing).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_leader_transfers_leadership_and_loses_no_acknowledged_write() {
    let cluster = Cluster::start(three_nodes(ElectionTimeout::Long)).await;
    let leader = cluster.leader().await;

    // A client writes through the leader until the leader is gone. Then writes must fail with an
    // error, and no acknowledged write may be lost.
    let mut client = CircuitsClient::new(channel(cluster.node(leader)).await);
    let writer = tokio::spawn(async move {
        let mut registered: Vec<String> = Vec::new();
        loop {
            let identifier = format!("c{}", registered.len());
            let name = Some(v1::CircuitName {
                scope: None,
                identifier: identifier.clone(),
            });
            match client
                .register(v1::RegisterRequest {
                    name,
                    ..Default::default()
                })
                .await
            {
                Ok(_) => registered.push(identifier),
                Err(status) => return (registered, status),
            }
        }
    });
    let replica = cluster.node(leader).replica();
    within("some writes", async {
        while replica.read(|machine| machine.circuit_count()) < 20 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;

    let begin = Instant::now();
    stop_gracefully(cluster.node(leader)).await;
    assert_within("the stop", begin.elapsed(), STOP_TIMEOUT);
    let (registered, refused) = timeout(TIMEOUT, writer)
        .await
        .expect("it ends")
        .expect("no panic");
    assert!(!registered.is_empty());
    assert_ne!(refused.code(), tonic::Code::DeadlineExceeded, "{refused}");

    // The next leader takes over at once. An election would come after the deadline of a read.
    let begin = Instant::now();
    let mut client = CircuitsClient::new(channel(cluster.node((leader + 1) % 3)).await);
    let mut first_took = None;
    for identifier in registered {
        let name = Some(v1::CircuitName {
            scope: None,
            identifier: identifier.clone(),
        });
        let status = client
            .status(v1::StatusRequest {
                name,
                consistency: None,
            })
            .await;
        status.unwrap_or_else(|status| panic!("{identifier} was acknowledged and is lost: {status}"));
        first_took.get_or_insert(begin.elapsed());
    }
    assert_within("the first read", first_took.unwrap(), Duration::from_millis(400));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_of_a_stopping_node_end_with_resume_elsewhere() {
    let cluster = Cluster::start(Options::default()).await;
    let mut client = EventsClient::new(channel(cluster.node(0)).await);
    let mut events = client
        .subscribe(v1::SubscribeRequest::default())
        .await
        .expect("a stream")
        .into_inner();
    events
        .message()
        .await
        .expect("open")
        .expect("progress comes first");

    let begin = Instant::now();
    // The connection closes when its streams have ended, so it does not have to be cut.
    stop_gracefully(cluster.node(0)).await;
    let end = loop {
        match timeout(TIMEOUT, events.message()).await.expect("it ends") {
            Ok(Some(_)) => {}
            Ok(None) => panic!("the stream ended without an error"),
            Err(status) => break status,
        }
    };
    assert_eq!(end.code(), tonic::Code::Unavailable, "{end}");
    assert!(
        tonic_types::StatusExt::get_error_details(&end)
            .error_info()
            .is_some_and(|info| info.reason == "RESUME_ELSEWHERE"),
        "{end:?}"
    );
    assert_within("the stop", begin.elapsed(), Duration::from_millis(1500));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_keeps_its_stream_is_disconnected_and_the_node_can_restart() {
    let mut cluster = single_node(&[]);
    cluster.start_node(0).await;
    cluster.ready().await;
    // The node does not end the stream of the health service.
    let mut client = HealthClient::new(channel(cluster.node(0)).await);
    let request = HealthCheckRequest {
        service: String::new(),
    };
    let mut watch = client.watch(request).await.expect("a stream").into_inner();
    let serving = |answer: Option<HealthCheckResponse>| answer.expect("an answer").status();
    assert_eq!(
        serving(watch.message().await.expect("open")),
        ServingStatus::Serving
    );

    let begin = Instant::now();
    within("the node stops", cluster.stop_node(0)).await;
    assert_within("the stop", begin.elapsed(), STOP_TIMEOUT);
    // The client receives NOT_SERVING first. Then its connection is cut.
    assert_eq!(
        serving(watch.message().await.expect("open")),
        ServingStatus::NotServing
    );
    timeout(TIMEOUT, watch.message())
        .await
        .expect("it ends")
        .expect_err("cut");

    // The directory and the ports are free again.
    cluster.start_node(0).await;
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_node_closes_an_idle_connection_or_else_tells_the_cause() {
    let mut cluster = single_node(&[("limits.max_connections", "2")]);
    cluster.start_node(0).await;
    cluster.ready().await;
    let subscribe = async || {
        let mut stream = TcpStream::connect(cluster.address(0))
            .await
            .expect("accepted by the system");
        let request = b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let mut status = [0; 12];
        stream.write_all(request).await.ok()?;
        within("a response", stream.read_exact(&mut status)).await.ok()?;
        Some((stream, status.ends_with(b"200")))
    };
    let admitted = async || loop {
        match subscribe().await {
            Some((stream, true)) => break stream,
            _ => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    let _first = within("a first stream", admitted()).await;
    let mut idle = TcpStream::connect(cluster.address(0))
        .await
        .expect("accepted by the system");
    let second = within("the idle connection gives way", admitted()).await;
    assert!(within("it is closed", idle.read_u8()).await.is_err());

    let (mut third, is_served) = subscribe().await.expect("an answer");
    let mut answer = String::new();
    within("it is closed", third.read_to_string(&mut answer))
        .await
        .expect("the rest");
    assert!(
        !is_served && answer.contains("limits.max_connections is reached"),
        "{answer}"
    );

    drop(second);
    within("the slot of the closed connection is free", admitted()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_cannot_listen_leaves_nothing_running() {
    let mut cluster = single_node(&[]);
    let config = cluster.config(0);
    let taken = TcpListener::bind(config.node.client_listen).expect("the port is free");
    let error = match Node::start(config.clone()).await {
        Ok(_) => panic!("two processes listen at one port"),
        Err(error) => error,
    };
    assert!(
        matches!(&error, StartError::Listen { address, .. } if *address == config.node.client_listen),
        "{error}"
    );
    drop(taken);
    // The peer port and the directory are free.
    cluster.start_node(0).await;
    cluster.stop().await;
}

/// A cluster of one node, which does not run yet.
fn single_node(settings: &[(&str, &str)]) -> Cluster {
    Cluster::prepare(Options::default().with(settings))
}

async fn channel(node: &Node) -> Channel {
    let target = format!("http://{}", node.client_address());
    Endpoint::from_shared(target)
        .expect("a target")
        .connect()
        .await
        .expect("connected")
}

async fn health(node: &Node, service: &str) -> ServingStatus {
    let mut client = HealthClient::new(channel(node).await);
    let request = HealthCheckRequest {
        service: service.to_owned(),
    };
    client
        .check(request)
        .await
        .expect("an answer")
        .into_inner()
        .status()
}

async fn until(node: &Node, status: ServingStatus) {
    let same = async {
        while health(node, "brama.v1.Circuits").await != status {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, same)
        .await
        .unwrap_or_else(|_| panic!("health never became {status:?}"));
}

//! Many streams of views: their memory, their end, and what all of them must learn.

use std::time::Duration;

use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;
use tonic_types::StatusExt as _;

use super::*;
use crate::common::ApiError;
use crate::common::scrape::Scrape;

fn names(prefix: &str, count: usize) -> impl Iterator<Item = v1::CircuitName> {
    (0..count).map(move |number| name(&format!("{prefix}{number}")))
}

async fn until_metric(cluster: &TestCluster, series: &str, value: f64) {
    while Scrape::of(cluster.address(0)).await.value(series) != value {
        sleep(Duration::from_millis(250)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_beyond_the_memory_for_watched_circuits_is_refused() {
    let cluster = TestCluster::start_with(&[("limits.max_watch_bytes", "300000")]).await;
    let client = connect(&cluster, 0).await;
    let fill = async |prefix: &dyn Fn(usize) -> String| {
        let mut streams = Vec::new();
        let refusal = loop {
            let request = request_of("", names(&prefix(streams.len()), 100));
            match client.clone().watch(request).await {
                Ok(stream) => streams.push(stream),
                Err(status) => break status,
            }
            assert!(streams.len() < 100, "no stream is refused");
        };
        assert_eq!(
            ApiError::from_status(&refusal),
            ApiError::new(Code::ResourceExhausted, "TOO_MANY_SUBSCRIBERS", None)
        );
        assert!(refusal.message().contains("limits.max_watch_bytes"), "{refusal}");
        assert_eq!(
            refusal.get_details_error_info().unwrap().metadata["limit"],
            "300000"
        );
        let served = streams.len();
        drop(streams);
        within(
            "free memory",
            until_metric(&cluster, "brama_fleet_watch_bytes", 0.0),
        )
        .await;
        served
    };
    let of_same = fill(&|_| "a".to_owned()).await;
    let of_distinct = fill(&|stream| format!("{stream}-")).await;
    let of_long = fill(&|stream| format!("{stream:0250}")).await;
    assert!(
        of_same >= 20 && of_same > of_distinct && of_distinct > of_long && of_long > 0,
        "{of_same}, {of_distinct}, {of_long}"
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_that_nobody_reads_end() {
    let cluster = TestCluster::start().await;
    let address = cluster.address(0);
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let mut client = FleetClient::new(endpoint.initial_stream_window_size(1024).connect_lazy());
    let unread = client.watch(request_of("unread", names("a", 1000))).await;
    let mut read = client.watch(request_of("read", names("a", 1000))).await.unwrap();

    // All its views fit into the send buffer of the node.
    let circuits: Vec<_> = names("a", 30)
        .map(|name| json!({"name": {"identifier": name.identifier}}))
        .collect();
    let body = json!({"circuits": circuits}).to_string();
    let head = format!("POST /v1/client/watch HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json");
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(1024).unwrap();
    let mut over_http = socket.connect(address).await.unwrap();
    let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    over_http.write_all(request.as_bytes()).await.unwrap();

    let ends = async {
        until_metric(&cluster, "brama_fleet_clients", 3.0).await;
        let left = if cfg!(target_os = "linux") { 1.0 } else { 2.0 };
        until_metric(&cluster, "brama_fleet_clients", left).await;
    };
    tokio::select! {
        ended = timeout(Duration::from_secs(60), ends) => ended.expect("the streams end"),
        error = async { loop { if let Err(error) = next(read.get_mut()).await { break error } } } => {
            panic!("the other stream of the connection has ended: {error}")
        }
    }
    let mut unread = unread.unwrap().into_inner();
    while next(&mut unread).await.is_ok() {}
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_global_policy_reaches_all_streams_before_their_heartbeats() {
    let cluster = TestCluster::start().await;
    let mut client = connect(&cluster, 0).await;
    let mut streams = Vec::new();
    for _ in 0..5 {
        let request = v1::SyncRequest {
            heartbeat_ms: 10_000,
            ..request_of("", names("a", 1000))
        };
        streams.push(client.watch(request).await.unwrap().into_inner());
    }
    let all_views = async |stream: &mut Streaming<v1::SyncResponse>, failures| {
        let mut views = Vec::new();
        while views.len() < 1000 {
            views.extend(next(stream).await.unwrap().views);
        }
        assert!(
            views
                .iter()
                .all(|view| view.offline.unwrap().failures == failures)
        );
    };
    join_all(streams.iter_mut().map(|stream| all_views(stream, 5))).await;
    let configure = v1::ConfigureRequest {
        policy: Some(v1::Policy {
            max_attempts: Some(7),
            ..Default::default()
        }),
        ..Default::default()
    };
    cluster.circuits(0).configure(configure).await.unwrap();
    let changed = join_all(streams.iter_mut().map(|stream| all_views(stream, 7)));
    // The next heartbeats come after 8 to 10 seconds. A stall of the machine is only one step.
    let seven_seconds = async {
        for _ in 0..350 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! {
        biased;
        _ = changed => {}
        () = seven_seconds => panic!("a stream waits for its heartbeat"),
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crowded_node_says_after_a_grace_period_that_it_has_no_quorum() {
    let mut cluster = TestCluster::with_elections(&[]).await;
    let mut client = connect(&cluster, 0).await;
    let mut streams = Vec::new();
    for _ in 0..500 {
        streams.push(client.watch(request_of("", [name("a")])).await.unwrap());
    }
    let stream = streams[0].get_mut();
    while !next(stream).await.unwrap().has_quorum {}
    let stopped_at = std::time::Instant::now();
    for node in [1, 2] {
        cluster.stop_node(node).await;
    }
    within("the stream says so", async {
        while next(stream).await.unwrap().has_quorum {}
    })
    .await;
    // 10 ms for each client above 100.
    assert!(stopped_at.elapsed() >= Duration::from_secs(3));
    drop(streams);
    cluster.stop().await;
}

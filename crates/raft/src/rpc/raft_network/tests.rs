use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use brama_core::command::ClusterId;
use openraft::EntryPayload;
use openraft::vote::RaftLeaderId as _;
use prost::Message as _;
use tokio::net::TcpListener;
use tonic::codegen::http;

use super::*;
use crate::environment::System;
use crate::network::convert::append_result_to_pb;
use crate::storage::log_store::{self, LogStore};
use crate::storage::threads::SystemThreads;
use crate::types::{Entry, Incarnation, LeaderId, Payload, log_id_from_pair};

const PATIENCE: Duration = Duration::from_secs(30);

/// A follower that ends the responses of the first stream, and still reads its requests.
async fn end_responses(listener: TcpListener) {
    let (socket, _) = listener.accept().await.unwrap();
    let mut connection = h2::server::handshake(socket).await.unwrap();
    let (_requests, mut respond) = connection.accept().await.unwrap().unwrap();
    let mut responses = respond.send_response(http::Response::new(()), false).unwrap();
    let mut trailers = http::HeaderMap::new();
    trailers.insert("grpc-status", 0.into());
    responses.send_trailers(trailers).unwrap();
    connection.accept().await;
}

/// A follower that accepts one stream on each connection. It answers pings, but no request.
async fn never_respond(listener: TcpListener) {
    let connections = futures::stream::repeat(()).then(|()| listener.accept());
    let serve = connections.for_each_concurrent(None, async |accepted| {
        let mut connection = h2::server::handshake(accepted.unwrap().0).await.unwrap();
        let (_requests, mut respond) = connection.accept().await.unwrap().unwrap();
        let _responses = respond.send_response(http::Response::new(()), false).unwrap();
        connection.accept().await;
    });
    serve.await;
}

/// Runs `test` with the leader's connection to `follower`.
async fn with_connection<F: Future<Output = ()> + Send + 'static>(
    follower: impl FnOnce(TcpListener) -> F,
    test: impl AsyncFnOnce(Connection),
) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let identity = log_store::create(&path).unwrap();
    let store = LogStore::open(&path, &identity, Arc::new(SystemThreads)).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = Member {
        peer_address: listener.local_addr().unwrap().to_string(),
        client_address: String::new(),
        incarnation: Incarnation(2),
    };
    let follower = tokio::spawn(follower(listener));
    let network = Network {
        peers: Peers::new(1, Some(ClusterId(1)), Arc::new(System)),
        acknowledged: AcknowledgedIndexes::default(),
        quorum: Quorum::new(Duration::from_secs(1)),
        log: store.handle(),
        threads: Arc::new(SystemThreads),
        lease: Duration::from_millis(500),
    };
    test(network.connection(2, &member, ChannelKind::Append)).await;
    follower.abort();
    store.handle().close().await.unwrap();
}

/// A stream with one request, and its sender, which keeps it open.
fn open_requests(entries: Vec<Entry>) -> (mpsc::Sender<AppendRequest>, ReceiverStream<AppendRequest>) {
    let (sender, requests) = mpsc::channel(1);
    let request = AppendRequest {
        vote: Vote {
            leader_id: LeaderId::new(1, 1),
            committed: true,
        },
        prev_log_id: None,
        entries,
        leader_commit: None,
    };
    sender.try_send(request).unwrap();
    (sender, ReceiverStream::new(requests))
}

#[tokio::test]
async fn the_requests_of_a_stream_end_with_its_responses() {
    with_connection(end_responses, async |mut connection| {
        let (sender, requests) = open_requests(Vec::new());
        let responses = connection.stream_append(requests, RPCOption::new(PATIENCE));
        assert_eq!(responses.await.unwrap().count().await, 0);

        let dropped = tokio::time::timeout(PATIENCE, sender.closed()).await;
        assert!(dropped.is_ok(), "the ended stream still waits for requests");
    })
    .await;
}

#[tokio::test]
async fn a_stream_without_progress_fails_and_the_next_one_has_a_new_connection() {
    with_connection(never_respond, async |mut connection| {
        connection.timeout = AppendTimeout::new(Duration::from_secs(1));
        // Larger than the flow-control window, so the connection stops polling for requests.
        let entry = Entry {
            log_id: log_id_from_pair(1, 0),
            payload: EntryPayload::Normal(Payload(vec![0; 1 << 20].into())),
        };
        let (sender, requests) = open_requests(vec![entry]);
        let responses = connection.stream_append(requests, RPCOption::new(PATIENCE));
        let responses = responses.await.unwrap().collect::<Vec<_>>();
        let responses = tokio::time::timeout(PATIENCE, responses).await.unwrap();
        let [Err(error)] = &responses[..] else {
            panic!("expected one error: {responses:?}");
        };
        assert!(error.to_string().contains("no response within 1s"), "{error}");
        assert!(sender.is_closed(), "the failed stream still holds its requests");

        let (_sender, requests) = open_requests(Vec::new());
        let opened = connection.stream_append(requests, RPCOption::new(PATIENCE));
        assert_eq!(opened.await.err(), None);
    })
    .await;
}

/// A follower that numbers its streams from 1, and answers each heartbeat with that number as its
/// last log index. `delay` gives the time for each heartbeat, or `None` to end its stream instead.
async fn count_streams(listener: TcpListener, delay: impl Fn(u32) -> Option<Duration> + Send + Sync) {
    let (socket, _) = listener.accept().await.unwrap();
    let mut connection = h2::server::handshake(socket).await.unwrap();
    let heartbeats = AtomicU32::new(0);
    let streams = futures::stream::poll_fn(|cx| connection.poll_accept(cx));
    let serve = streams
        .enumerate()
        .for_each_concurrent(None, async |(earlier, accepted)| {
            let (request, mut respond) = accepted.unwrap();
            let mut requests = request.into_body();
            let mut responses = respond.send_response(http::Response::new(()), false).unwrap();
            let matched = Ok(Some(log_id_from_pair(1, earlier as u64 + 1)));
            let message = append_result_to_pb(matched).encode_to_vec();
            let frame = [&[0, 0, 0, 0, message.len() as u8], &message[..]].concat();
            while let Some(Ok(data)) = requests.data().await
                && !data.is_empty()
                && let Some(delay) = delay(heartbeats.fetch_add(1, Relaxed))
            {
                tokio::time::sleep(delay).await;
                let _ = responses.send_data(frame.clone().into(), false);
            }
        });
    serve.await;
}

/// Sends a heartbeat to [`count_streams`]. Returns the number of the stream that has answered it.
async fn heartbeat(connection: &mut Connection, interval: Duration) -> Option<u64> {
    connection.kind = ChannelKind::Heartbeat;
    let (_sender, requests) = open_requests(Vec::new());
    let responses = connection.stream_append(requests, RPCOption::new(interval)).await;
    let responses: Vec<_> = responses.ok()?.collect().await;
    let [Ok(Ok(Some(matched)))] = responses[..] else {
        panic!("expected one success: {responses:?}");
    };
    Some(matched.index)
}

#[tokio::test]
async fn heartbeats_share_a_stream_for_a_second() {
    let follower = |listener| count_streams(listener, |_| Some(Duration::ZERO));
    with_connection(follower, async |mut connection| {
        let (began, mut stream) = (Instant::now(), 0);
        for _ in 0..20 {
            stream = heartbeat(&mut connection, PATIENCE).await.unwrap();
        }
        assert!(stream <= 1 + began.elapsed().as_secs(), "{stream} streams");
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(heartbeat(&mut connection, PATIENCE).await, Some(stream + 1));
    })
    .await;
}

#[tokio::test]
async fn a_late_response_does_not_answer_the_next_heartbeat() {
    let delay = |number| Some(Duration::from_millis(if number == 1 { 1500 } else { 0 }));
    with_connection(
        move |listener| count_streams(listener, delay),
        async |mut connection| {
            assert_eq!(heartbeat(&mut connection, PATIENCE).await, Some(1));
            assert_eq!(heartbeat(&mut connection, Duration::from_millis(500)).await, None);
            assert!(heartbeat(&mut connection, PATIENCE).await >= Some(2));
        },
    )
    .await;
}

#[tokio::test]
async fn a_heartbeat_is_repeated_if_the_follower_has_ended_its_stream() {
    let delay = |number| (number != 1).then_some(Duration::ZERO);
    with_connection(
        move |listener| count_streams(listener, delay),
        async |mut connection| {
            assert_eq!(heartbeat(&mut connection, PATIENCE).await, Some(1));
            assert_eq!(heartbeat(&mut connection, PATIENCE).await, Some(2));
        },
    )
    .await;
}

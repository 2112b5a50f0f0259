use brama_core::command::ClusterId;
use openraft::EntryPayload;
use openraft::vote::RaftLeaderId as _;
use tokio::net::TcpListener;
use tonic::codegen::http;

use super::*;
use crate::environment::System;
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

#[tokio::test]
async fn a_heartbeat_without_a_response_ends_after_its_interval() {
    with_connection(never_respond, async |mut connection| {
        connection.kind = ChannelKind::Heartbeat;
        connection.timeout = AppendTimeout::new(2 * PATIENCE);
        let (_sender, requests) = open_requests(Vec::new());
        let responses = connection.stream_append(requests, RPCOption::new(Duration::from_secs(2)));
        let responses = responses.await.unwrap().count();
        assert_eq!(tokio::time::timeout(PATIENCE, responses).await, Ok(0));
    })
    .await;
}

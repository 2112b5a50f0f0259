use brama_core::command::ClusterId;
use openraft::vote::RaftLeaderId as _;
use tokio::net::TcpListener;
use tonic::codegen::http;

use super::*;
use crate::environment::System;
use crate::storage::log_store::{self, LogStore};
use crate::types::{Incarnation, LeaderId};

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

#[tokio::test]
async fn the_requests_of_a_stream_end_with_its_responses() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    let identity = log_store::create(&path).unwrap();
    let store = LogStore::open(&path, &identity, Arc::new(System)).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = Member {
        peer_address: listener.local_addr().unwrap().to_string(),
        client_address: String::new(),
        incarnation: Incarnation(2),
    };
    let follower = tokio::spawn(end_responses(listener));
    let network = Network {
        peers: Peers::new(1, Some(ClusterId(1)), Arc::new(System)),
        acknowledged: AcknowledgedIndexes::default(),
        quorum: Quorum::new(Duration::from_secs(1)),
        log: store.handle(),
        environment: Arc::new(System),
    };
    let mut connection = network.connection(2, &member, ChannelKind::Append);

    let (sender, requests) = mpsc::channel(1);
    let request = AppendRequest {
        vote: Vote {
            leader_id: LeaderId::new(1, 1),
            committed: true,
        },
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    sender.send(request).await.unwrap();
    let patience = Duration::from_secs(10);
    let responses = connection.stream_append(ReceiverStream::new(requests), RPCOption::new(patience));
    assert_eq!(responses.await.unwrap().count().await, 0);

    let dropped = tokio::time::timeout(patience, sender.closed()).await;
    assert!(dropped.is_ok(), "the ended stream still waits for requests");
    follower.abort();
    store.handle().close().await.unwrap();
}

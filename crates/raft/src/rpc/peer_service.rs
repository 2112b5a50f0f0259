//! Responds to the requests of other nodes.

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::{Arc, Once};

use futures::stream::FuturesUnordered;
use futures::{Stream, StreamExt};
use openraft::EntryPayload;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use brama_core::format::codec;
use brama_proto::internal as pb;
use brama_proto::internal::peer_server::Peer;

use super::forwarded_requests::ForwardedRequests;
use super::peer_verification::PeerVerifier;
use crate::cluster_clock::ClusterClock;
use crate::consensus::early_election::EarlyElection;
use crate::consensus::quorum::Quorum;
use crate::consistency::checker::ConsistencyChecker;
use crate::consistency::log_loss::LogLossDetector;
use crate::context::NodeContext;
use crate::environment::PeerConnection;
use crate::membership::peer_discovery::listed_members;
use crate::network::convert::{
    AppendError, append_from_pb, append_result_to_pb, log_id_from_pb, log_id_to_pb, transferring_leader,
    vote_from_pb, vote_to_pb,
};
use crate::network::credentials::PeerIdentity;
use crate::options::Origin;
use crate::status::DiskState;
use crate::storage::formats;
use crate::storage::state_store::{IncomingSnapshot, Snapshot, SnapshotFileError};
use crate::storage::threads::Threads;
use crate::types::{AppendRequest, TypeConfig};

/// Requests of one follower that the leader executes at the same time.
const MAX_FORWARDED: usize = 16 * 1024;

type BoxStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The gRPC service on the port for nodes.
pub(crate) struct PeerService {
    pub(crate) node: Arc<NodeContext>,
    pub(crate) verifier: PeerVerifier,
    pub(crate) quorum: Quorum,
    pub(crate) early_election: Arc<EarlyElection>,
    pub(crate) disk: watch::Receiver<DiskState>,
    pub(crate) snapshot_folder: PathBuf,
    pub(crate) log_loss: LogLossDetector,
    pub(crate) checker: Arc<ConsistencyChecker>,
    pub(crate) forwarded: ForwardedRequests,
}

impl PeerService {
    /// Rejects elections in which the voter or the candidate lacks entries that it had
    /// acknowledged.
    fn check_candidate(&self, peer: PeerIdentity, request: &pb::VoteRequest) -> Result<(), Status> {
        let acknowledged = &self.log_loss.acknowledged;
        acknowledged.record(self.node.id(), request.callee_acknowledged);
        if !self.log_loss.has_acknowledged_log() {
            return Err(Status::failed_precondition(
                "this node has lost a part of its log",
            ));
        }
        let last = request.last_log_id.map_or(0, |last| last.index);
        let expected = acknowledged.of(peer.from);
        if last < expected {
            return Err(Status::failed_precondition(format!(
                "node {} had acknowledged the log up to entry {expected}, but asks for a vote with entry {last}",
                peer.from
            )));
        }
        Ok(())
    }

    async fn vote_request(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<VoteRequest<TypeConfig>, Status> {
        let peer = self.verifier.verify_peer(&request).await?;
        let request = request.into_inner();
        self.check_candidate(peer, &request)?;
        let mut read = VoteRequest::new(
            vote_from_pb(request.vote).map_err(malformed)?,
            request.last_log_id.map(log_id_from_pb),
        );
        if request.leadership_transfer {
            let own = self.early_election.vote().await;
            let own = own.ok_or_else(|| internal("consensus has stopped"))?;
            read.leadership_transfer_from = transferring_leader(&read.vote, own);
        }
        Ok(read)
    }
}

/// Runs a step of receiving a snapshot on a thread that may block.
async fn on_disk<T: Send + 'static>(
    threads: &dyn Threads,
    step: impl FnOnce() -> Result<T, SnapshotFileError> + Send + 'static,
) -> Result<T, Status> {
    threads.blocking(step).await.map_err(internal)?.map_err(internal)
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

fn malformed(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn hello(&self, request: Request<pb::HelloRequest>) -> Result<Response<pb::HelloResponse>, Status> {
        self.verifier.check_certificate(&request, None)?;
        let node = &self.node;
        let cluster = node.peers.cluster();
        let (members, has_cluster) = listed_members(node);
        node.introductions.note(request.into_inner());
        let mut known_addresses = node.introductions.addresses();
        if let (Origin::Join { seeds }, false) = (&node.options.origin, has_cluster) {
            known_addresses.extend_from_slice(seeds);
        }
        Ok(Response::new(pb::HelloResponse {
            node_id: node.id(),
            incarnation: node.incarnation.0.to_be_bytes().to_vec().into(),
            cluster_id: cluster
                .map(|id| id.0.to_be_bytes().to_vec())
                .unwrap_or_default()
                .into(),
            client_address: node.options.client_address.clone(),
            newest_feature_level: node.options.newest_feature_level.number(),
            process_id: node.process_id.to_be_bytes().to_vec().into(),
            members,
            is_restored: node.is_restored && !has_cluster,
            has_majority: Some(self.quorum.has_it()),
            known_addresses,
            objection: node.introductions.objection(),
            wall_time_us: Some(self.node.clock.wall().as_micros()),
        }))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteResponse>, Status> {
        let request = self.vote_request(request).await?;
        let response = self.node.raft.vote(request).await.map_err(internal)?;
        Ok(Response::new(vote_response(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<pb::VoteRequest>,
    ) -> Result<Response<pb::VoteResponse>, Status> {
        let request = self.vote_request(request).await?;
        let response = self.node.raft.pre_vote(request).await.map_err(internal)?;
        Ok(Response::new(vote_response(&response)))
    }

    async fn leader_view(
        &self,
        request: Request<pb::LeaderViewRequest>,
    ) -> Result<Response<pb::LeaderViewResponse>, Status> {
        self.verifier.verify_peer(&request).await?;
        let view = self.early_election.view().await;
        let view = view.ok_or_else(|| Status::unavailable("the node is stopping"))?;
        Ok(Response::new(view.to_pb()))
    }

    type AppendStream = BoxStream<pb::AppendResponse>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let from = self.verifier.verify_peer(&request).await?.from;
        if let Some(connection) = request.extensions().get::<PeerConnection>() {
            connection.count_once(|| self.early_election.inbound.count(from));
        }
        let (node, log, log_loss) = (self.node.clone(), self.node.log.clone(), self.log_loss.clone());
        let (clock, quorum) = (self.node.clock.clone(), self.quorum.clone());
        // The first malformed message ends the stream, and the leader starts a new one.
        let requests = request.into_inner().scan((), move |(), message| {
            let read = message.ok().and_then(|message| {
                let leader_has_quorum = message.leader_has_quorum;
                log_loss.acknowledged.merge(&message.acknowledged);
                if !message.acknowledged.is_empty() && !log_loss.has_acknowledged_log() {
                    return None;
                }
                let append = append_from_pb(message).map_err(|error| on_unreadable(&node, &error));
                let append = append.ok()?;
                if leader_has_quorum {
                    quorum.heard_leader();
                }
                set_clock(&clock, &append);
                Some(append)
            });
            let log = log.clone();
            async move {
                // openraft would wait for the log in its only task, and delay heartbeats and votes.
                // The leader closes this stream after a while, and sends the entries again on a new
                // one.
                if read.as_ref().is_some_and(|append| !append.entries.is_empty()) {
                    log.wait_for_capacity().await;
                }
                read
            }
        });
        let results = self.node.raft.stream_append(requests).map(|result| match result {
            Ok(result) => Ok(append_result_to_pb(result)),
            Err(fatal) => Err(internal(fatal)),
        });
        // A node that stops ends the stream with an error, because the entries that are still
        // in the stream are lost.
        let stop = self.node.stop.clone();
        let results = results.take_until(stop.clone().cancelled_owned());
        let stopping = futures::stream::once(async move {
            stop.is_cancelled()
                .then(|| Err(Status::unavailable("the node is stopping")))
        });
        let results = results.chain(stopping.filter_map(futures::future::ready));
        Ok(Response::new(Box::pin(results)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Result<Response<pb::SnapshotResponse>, Status> {
        self.verifier.verify_peer(&request).await?;
        let mut chunks = request.into_inner();
        let head = chunks
            .message()
            .await?
            .and_then(|chunk| chunk.head)
            .ok_or_else(|| malformed("the snapshot has no header"))?;
        let vote = vote_from_pb(head.vote).map_err(malformed)?;
        let meta = formats::decode_snapshot_meta(&head.meta).map_err(malformed)?;
        let folder = self.snapshot_folder.clone();
        let disk = *self.disk.borrow();
        if !disk.has_space_for(head.total_bytes) {
            // A partial snapshot would use space that other writes need.
            return Err(Status::resource_exhausted(format!(
                "no space for a snapshot of {} bytes: the disk is {disk}",
                head.total_bytes
            )));
        }
        // Nothing is read from the connection while a chunk is written to the disk.
        let threads = self.node.options.threads();
        let begin = move || IncomingSnapshot::begin(&folder, head.total_bytes, head.xxh3);
        let mut incoming = on_disk(&*threads, begin).await?;
        while let Some(chunk) = chunks.message().await? {
            let write = move || incoming.write(&chunk.data).map(|()| incoming);
            incoming = on_disk(&*threads, write).await?;
        }
        let finish = move || {
            let snapshot = incoming.finish()?;
            let readable = snapshot.check_level();
            Ok::<_, SnapshotFileError>((snapshot, readable))
        };
        let (snapshot, readable) = on_disk(&*threads, finish).await?;
        if let Err(error) = readable {
            // openraft would treat this as a disk failure.
            self.node
                .fail(format!("the leader's snapshot cannot be read: {error}"));
            return Err(Status::failed_precondition(error.to_string()));
        }
        let last_index = meta.last_log_id.map_or(0, |last| last.index);
        let response = self
            .node
            .raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await
            .map_err(internal)?;
        // openraft skips a snapshot of entries that it knows as committed. They must be durable, or
        // after a crash this node would lack entries that it had acknowledged. The timeout of the
        // leader ends the wait.
        if response.vote == vote {
            let durable = self.node.log.wait_until_durable(last_index);
            let durable = self.node.stop.run_until_cancelled(durable).await;
            durable.ok_or_else(|| Status::unavailable("the node is stopping"))?;
        }
        Ok(Response::new(pb::SnapshotResponse {
            vote: Some(vote_to_pb(&response.vote)),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferResponse>, Status> {
        self.verifier.verify_peer(&request).await?;
        let message = request.into_inner();
        let request = TransferLeaderRequest::<TypeConfig>::new(
            vote_from_pb(message.from_leader).map_err(malformed)?,
            message.to_node_id,
            message.last_log_id.map(log_id_from_pb),
        );
        let response = self
            .node
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(internal)?;
        Ok(Response::new(pb::TransferResponse {
            result: formats::encode_transfer_response(&response).into(),
        }))
    }

    type ForwardStream = BoxStream<pb::ForwardResponse>;

    async fn forward(
        &self,
        request: Request<Streaming<pb::ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        let from = self.verifier.verify_peer(&request).await?.from;
        let (sender, receiver) = mpsc::channel(1024);
        let forwarded = self.forwarded.clone();
        let stop = self.node.stop.clone();
        self.node.tasks.spawn(async move {
            let mut requests = request.into_inner();
            let mut pending = FuturesUnordered::new();
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => break,
                    Some(response) = pending.next(), if !pending.is_empty() => {
                        if sender.send(Ok(response)).await.is_err() {
                            break;
                        }
                    }
                    request = requests.message(), if pending.len() < MAX_FORWARDED => match request {
                        Ok(Some(request)) => pending.push(forwarded.clone().execute(from, request)),
                        Ok(None) | Err(_) => break,
                    }
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn fitness(
        &self,
        request: Request<pb::FitnessRequest>,
    ) -> Result<Response<pb::FitnessResponse>, Status> {
        self.verifier.verify_peer(&request).await?;
        let disk = self.disk.borrow().rank();
        Ok(Response::new(pb::FitnessResponse { disk }))
    }

    async fn clock(&self, request: Request<pb::ClockRequest>) -> Result<Response<pb::ClockResponse>, Status> {
        self.verifier.verify_peer(&request).await?;
        Ok(Response::new(pb::ClockResponse {
            live: self.node.clock.is_live(),
            cluster_time_us: self.node.clock.now().as_micros(),
            wall_time_us: self.node.clock.wall().as_micros(),
        }))
    }

    async fn compare(
        &self,
        request: Request<pb::CompareRequest>,
    ) -> Result<Response<pb::CompareResponse>, Status> {
        let from = self.verifier.verify_peer(&request).await?.from;
        Ok(Response::new(self.checker.respond(from, request.get_ref())))
    }
}

/// Handles entries of the leader that this node cannot accept. Entries of a newer version never
/// become readable, so the node fails.
fn on_unreadable(node: &NodeContext, error: &AppendError) {
    static LOGGED: Once = Once::new();
    match error {
        AppendError::Newer { .. } => node.fail(error.to_string()),
        // The leader repeats the request ten times a second.
        AppendError::Malformed(_) => LOGGED.call_once(|| {
            tracing::error!(%error, "cannot read a request of the leader; further ones are not logged");
        }),
    }
}

/// Sets the clock by the newest entry of the leader's own term. Older entries contain the time at
/// which they were written, not the current time.
fn set_clock(clock: &ClusterClock, append: &AppendRequest) {
    let term = append.vote.leader_id.term;
    let mut current = append
        .entries
        .iter()
        .rev()
        .take_while(|entry| entry.log_id.leader_id.term == term);
    let newest = current.find_map(|entry| match &entry.payload {
        EntryPayload::Normal(payload) => codec::peek_time(&payload.0).ok(),
        _ => None,
    });
    if let Some(time) = newest {
        clock.observe(time);
    }
}

fn vote_response(response: &openraft::raft::VoteResponse<TypeConfig>) -> pb::VoteResponse {
    pb::VoteResponse {
        vote: Some(vote_to_pb(&response.vote)),
        granted: response.vote_granted,
        last_log_id: response.last_log_id.as_ref().map(log_id_to_pb),
    }
}
